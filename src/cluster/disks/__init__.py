"""Physical disks, their SMART data, and the ZFS pools and volume groups on them."""
