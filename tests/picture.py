"""Redraw the README's picture: `python -m tests.picture`."""

from tests.tools.picture import main

if __name__ == "__main__":
    main()
