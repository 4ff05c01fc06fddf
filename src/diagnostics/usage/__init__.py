"""Resource usage in a past period, from Proxmox's RRD data: averages, peaks and rankings."""
