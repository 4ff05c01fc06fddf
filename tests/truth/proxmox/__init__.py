"""Render a history as the responses of Proxmox VE 8 or 9."""
