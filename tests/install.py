"""Install the packages that the tests need: `python -m tests.install`."""

from tests.tools.install import main

if __name__ == "__main__":
    main()
