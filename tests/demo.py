"""Show the server without a Proxmox: `python3 -m tests.demo`."""

import sys
from argparse import ArgumentParser

from tests.tools.install import install_and_restart_in_venv

if __name__ == "__main__":
    parser = ArgumentParser("python3 -m tests.demo", description="Show the server at work.")
    parser.add_argument(
        "--serve", action="store_true", help="keep the fake cluster up, to try any client"
    )
    options = parser.parse_args()
    install_and_restart_in_venv()
    print("Starting a fake Proxmox cluster ...", file=sys.stderr)

    from tests.tools.demo import main  # needs the packages that were just installed

    main(options.serve)
