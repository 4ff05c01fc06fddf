"""Requests to the Proxmox VE API: connections, caching, timeouts and errors."""
