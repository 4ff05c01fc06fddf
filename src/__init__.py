"""An MCP server and a client for Proxmox VE."""

from . import version  # noqa: F401 - stops an older Python before it meets newer syntax
