"""The installed command `mcp-proxmox`."""

from .app.startup import import_sdk
lazy from . import server


def main() -> None:
    import_sdk()  # before `server` imports the SDK in the usual, slower way
    server.main()
