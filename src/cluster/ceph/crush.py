"""Which Ceph pools are known to keep the copies of their data on different hosts."""

import re

from ...models import ProxmoxError
from ...text.sanitize import sanitize
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from .ceph import CEPH_POOLS, CEPH_TIMEOUT

# The map is text. Example of a rule:
#
#     rule replicated_rule {
#         id 0
#         type replicated
#         step take default
#         step chooseleaf firstn 0 type host
#         step emit
#     }
RULE = re.compile(r"^rule \S+ \{\s+id (\d+)(.*?)^\}", re.MULTILINE | re.DOTALL)
PLACEMENT_STEP = re.compile(r"step (?!set_)(.+)")  # the set_ steps only tune the algorithm
# The steps of the rules that Proxmox and Ceph's own commands create for a host or a larger unit.
STEPS_SEPARATING_HOSTS = re.compile(
    r"take \S+( class \S+)?; "
    r"chooseleaf (firstn|indep) -?\d+ type (host|chassis|rack|row|room|datacenter); "
    r"emit"
)


def parse_rules_separating_hosts(crush_map: str) -> set[int]:
    """Return the IDs of the rules that are recognised as choosing at most one OSD on each host."""
    return {
        int(rule_id)
        for rule_id, body in RULE.findall(crush_map)
        if STEPS_SEPARATING_HOSTS.fullmatch("; ".join(PLACEMENT_STEP.findall(body)))
    }


RULES_SEPARATING_HOSTS: Endpoint[set[int]] = Endpoint(
    "nodes/{node}/ceph/crush", NO_GAP, CEPH_TIMEOUT, parse=parse_rules_separating_hosts
)
PLACEMENT_ENDPOINTS = (CEPH_POOLS, RULES_SEPARATING_HOSTS)


def fetch_pools_with_other_rules(reader: ClusterReader, host: str) -> list[str] | ProxmoxError:
    """Return the names of the pools whose rule is not recognised as separating hosts."""
    pools = reader.fetch(CEPH_POOLS, host)
    if isinstance(pools, ProxmoxError):
        return pools
    rule_ids = reader.fetch(RULES_SEPARATING_HOSTS, host)
    if isinstance(rule_ids, ProxmoxError):
        return rule_ids
    return sorted(sanitize(row["pool_name"]) for row in pools if row["crush_rule"] not in rule_ids)
