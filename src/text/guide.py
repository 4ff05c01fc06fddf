"""References to Proxmox's documentation, for procedures that are too long for a finding."""


def cite_guide(section: str) -> str:
    """Name a section that the guides of Proxmox VE 8 and 9 both have."""
    return f'"{section}" in the Proxmox VE Administration Guide'
