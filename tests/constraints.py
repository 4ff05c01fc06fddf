"""Renew the bounds on indirect dependencies: `.venv/bin/python -m tests.constraints`."""

from tests.tools.constraints import main

if __name__ == "__main__":
    main()
