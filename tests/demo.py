"""Show the server without a Proxmox: `python3 -m tests.demo`."""

import sys
from argparse import ArgumentParser
from datetime import datetime

from tests.tools.install import install_and_restart_in_venv

if __name__ == "__main__":
    parser = ArgumentParser("python3 -m tests.demo", description="Show the server at work.")
    parser.add_argument("--all", action="store_true", help="show all examples, not only five")
    parser.add_argument(
        "--serve", action="store_true", help="keep the fake cluster up, to try any client"
    )
    parser.add_argument(
        "--at",
        type=datetime.fromisoformat,
        metavar="TIME",
        help="start the fake cluster's clock at this time, such as 2026-12-22T09:30+01:00",
    )
    options = parser.parse_args()
    install_and_restart_in_venv()
    print("Starting a fake Proxmox cluster ...", file=sys.stderr)

    from tests.tools.demo import main  # needs the packages that were just installed

    main(options.serve, options.at, options.all)
