"""Checks inside guests, which need requests for each guest and so are not in the registry.

The overview and the lists of machines share these checks, but fetch for them in two ways on
purpose. Nobody has asked the overview about a particular guest, so `visits` goes last, takes a
node's VMs one at a time, and stops early; of the full file systems, only a system disk is a problem
there. A list is about its machines, so the fetchers in `reports/machines/details` ask all of them
at once, wait for their agents, and warn of every full file system.
"""
