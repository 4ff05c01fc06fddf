"""Proxmox's task history and task logs."""
