"""Check that no platform has to compile a dependency: `.venv/bin/python -m tests.wheels`."""

from tests.tools.wheels import main

if __name__ == "__main__":
    main()
