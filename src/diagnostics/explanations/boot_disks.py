"""The next step for a boot disk, which the findings about disks and about ZFS pools share."""

from ...text.guide import cite_guide

GUIDE_SECTION = cite_guide("Changing a failed bootable device")
RESILVERING_BOOT_DISK_ADVICE = (
    "Remove no other disk during the resilver. If the disk is new, it must also be made bootable "
    f"with proxmox-boot-tool: see {GUIDE_SECTION}."
)
# zpool replace alone creates no boot partitions, and mirrored SSDs wear out together.
REPLACEMENT_PROCEDURE = (
    f"as described under {GUIDE_SECTION}, one disk at a time: the new disk must be partitioned, "
    "and made bootable with proxmox-boot-tool"
)
SUSPECT_BOOT_DISK_ADVICE = f"If a disk turns out to be faulty, replace it {REPLACEMENT_PROCEDURE}."


def advise_on_boot_disk(disk: str) -> str:
    return f"Replace {disk} {REPLACEMENT_PROCEDURE}."
