"""References to Proxmox's documentation, for procedures that are too long for a finding."""


def cite_guide(section: str) -> str:
    """Name a section that is in the guide of each version that can have the finding."""
    return f'"{section}" in the Proxmox VE Administration Guide'
