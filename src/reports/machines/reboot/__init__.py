"""The advice on rebooting a node. It gives good news only for set-ups that its checks cover.

Anything else, including a lost response, is "unknown", with the command that settles it.

- Quorum is approved if the remaining nodes have enough votes. A QDevice's vote counts only with
  ffsplit, and only if the one remaining node is the node that we connect to. It does not count
  if the QDevice runs on the node or in one of its guests. Guests that may run it are named.
- Ceph's monitors and metadata servers are approved if the node has one of each at most, and
  cmd-safety agrees.
- Ceph's OSDs are approved if cmd-safety agrees for each. If the node has several, they must be
  under its own CRUSH host, every pool's rule must be recognised as separating hosts, and no
  placement group may be remapped.
"""
