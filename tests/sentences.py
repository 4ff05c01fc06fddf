"""Serve a fake cluster and print example prompts: `python -m tests.sentences`."""

from tests.tools.sentences import main

if __name__ == "__main__":
    main()
