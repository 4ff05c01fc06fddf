"""Report Ceph's health, and say when it makes machines hang."""

import re
from collections.abc import Iterator

from ....cluster.ceph.ceph import (
    CEPH_HOSTS,
    CEPH_STATUS,
    CephStatus,
    fetch_ceph_status,
    get_check_summary,
    list_check_details,
)
from ....cluster.ceph.storages import (
    NO_MONITOR_ERROR,
    fetch_ceph_storages,
    fetch_own_ceph_storages,
    probe_abandoned,
    probe_storages_known,
)
from ....models import ProxmoxError
from ....text.formatting import group_by, join_present, join_truncated
from ....text.guide import cite_guide
from ....text.sanitize import quote, sanitize
from ....transport.reader import ClusterReader
from ....transport.values import Row, parse_bool
from ..base import Finding, Rule, RuleContext, Severity, Topic
from .ceph_hangs import Hang, explain_hang, fetch_hangs

# Among checks of equal severity, these come first. Ceph itself lists its checks in random order.
WORST_CHECKS = ("OSD_FULL", "POOL_FULL", "PG_AVAILABILITY", "OSD_DOWN", "MON_DOWN", "PG_DEGRADED")
# Ceph 19.2.6 and 20.2.4 flag the keys of every older cluster. Two of these checks are HEALTH_ERR.
KEY_CHECKS = (
    "AUTH_INSECURE_CLIENT_KEY_TYPE",
    "AUTH_INSECURE_KEYS_ALLOWED",
    "AUTH_INSECURE_KEYS_CREATABLE",
    "AUTH_INSECURE_ROTATING_SERVICE_KEY_TYPE",
    "AUTH_INSECURE_SERVICE_KEY_TYPE",
    "AUTH_INSECURE_SERVICE_TICKETS",
)
OLD_KEYS = (
    "its old cephx key type as insecure, which by itself means no outage and no damage. See "
    f"{cite_guide('Migrate Cephx Keys from aes to aes256k')}."
)
# Example: osd.4 (root=default,host=pve3) is down
DOWN_DAEMON = re.compile(r"((?:osd|mon)\.[\w.-]+) (?:.*host=([\w.-]+))?.* is down")
NO_RESPONSE_ADVICE = (
    "Its monitors may have lost their quorum: check the ceph-mon services with systemctl status "
    "'ceph-mon@*' on each monitor node."
)


def check_ceph(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    if not fetch_ceph_storages(reader) and context.fetch_used_storages() is not None:
        return
    status = fetch_ceph_status(reader)
    if not isinstance(status, ProxmoxError):
        if status and status.get("health"):
            yield _check_health(reader, status)
    elif status.status == 500:
        yield from _check_missing_status(reader, status)
    else:
        reader.gaps.add("Ceph", status)


def _check_missing_status(reader: ClusterReader, error: ProxmoxError) -> Iterator[Finding]:
    """Report a Ceph that does not respond. After a purge, the nodes still say that they have it."""
    if probe_abandoned(reader, error):
        if NO_MONITOR_ERROR in error.detail:
            text = (
                f"Ceph is set up, but cannot be reached, and no storage uses it. {error.cause} "
                "If Ceph is still needed, check the ceph-mon services."
            )
            yield Finding(Severity.NOTICE, text)
    elif not fetch_ceph_storages(reader) and probe_storages_known(reader):
        text = f"Ceph is not responding. No storage uses it. {error.cause}"
        yield Finding(Severity.WARNING, f"{text} {NO_RESPONSE_ADVICE}")
    else:
        own = fetch_own_ceph_storages(reader, status={})
        text = f"Ceph is not responding, so machines with Ceph disks may hang. {error.cause}"
        text += f" {NO_RESPONSE_ADVICE}"
        yield Finding(Severity.CRITICAL, text, storages=own.certain, suspects=own.possible)


def _check_health(reader: ClusterReader, status: CephStatus) -> Finding:
    """Quote Ceph's health, after what it leaves out: that I/O hangs, or that an OSD is dead."""
    level = sanitize(status["health"]["status"], 40)
    checks = status["health"].get("checks", {})
    muted = {name: check for name, check in checks.items() if parse_bool(check.get("muted"))}
    reported = {name: check for name, check in checks.items() if name not in (*muted, *KEY_CHECKS)}
    has_old_keys = any(name in checks and name not in muted for name in KEY_CHECKS)
    hangs = fetch_hangs(reader, status)
    down_osds = _describe_unreported_osds(status, reported)
    if has_old_keys and not (reported or hangs or down_osds):
        text = f"Ceph reports {level} only because it flags {OLD_KEYS}"
        return Finding(Severity.WARNING, f"{text} {_describe_muted_checks(muted)}".rstrip())
    health = join_present(
        f"Ceph reports {level}", _describe_checks(reported, hangs), separator=": "
    )
    text = join_present(down_osds, f"{health}.", _describe_muted_checks(muted), separator=" ")
    if level == "HEALTH_OK" and not (hangs or down_osds):
        return Finding(Severity.OK, text)
    own = fetch_own_ceph_storages(reader, status)
    if hangs:
        text = f"{explain_hang(reader, hangs[0], {name for _, name in own.certain})} {text}"
    text += " See Datacenter > Ceph."
    is_error = level == "HEALTH_ERR"
    if has_old_keys:
        text += f" Ceph also flags {OLD_KEYS}"
        is_error = any(check.get("severity") == "HEALTH_ERR" for check in reported.values())
    severity = Severity.CRITICAL if hangs or is_error else Severity.WARNING
    return Finding(severity, text, storages=own.certain, suspects=own.possible)


def _describe_muted_checks(checks: Row) -> str:
    names = join_truncated(
        f"{sanitize(name)} ({get_check_summary(checks[name])})" for name in sorted(checks)
    )
    return f"Muted checks: {names}." if names else ""


def _describe_unreported_osds(status: CephStatus, checks: Row) -> str:
    """Count the OSDs that are down, unless OSD_DOWN does. That check ignores OSDs that are out."""
    osds = status.get("osdmap", {})
    down = osds.get("num_osds", 0) - osds.get("num_up_osds", 0)
    if down <= len(list_check_details(checks.get("OSD_DOWN", {}))):
        return ""
    return f"{down} of {osds['num_osds']} Ceph OSDs {'is' if down == 1 else 'are'} down."


def _describe_checks(checks: Row, hangs: list[Hang]) -> str:
    """List failed health checks. A long list is cut, so those behind a hang come first."""
    behind_hangs = {*hang.checks for hang in hangs}
    order = dict.fromkeys([*WORST_CHECKS, *sorted(checks)])
    names = [name for name in order if name in checks]
    names.sort(key=lambda name: checks[name].get("severity") != "HEALTH_ERR")
    names.sort(key=lambda name: name not in behind_hangs)
    if "OSD_DOWN" in names and "OSD_HOST_DOWN" in names:
        names.remove("OSD_HOST_DOWN")  # OSD_DOWN names the hosts too
    return join_truncated((_describe_check(name, checks[name]) for name in names), "; ")


def _describe_check(name: str, check: Row) -> str:
    """Quote a check with its details. Example: 2 osds down (osd.2, osd.3 on pve2)."""
    summary = get_check_summary(check)
    messages = list_check_details(check)
    if daemons := DOWN_DAEMON.findall("\n".join(messages)):
        names = " and ".join(
            join_present(join_truncated(daemon for daemon, _ in group), host, separator=" on ")
            for host, group in group_by(daemons, lambda daemon: daemon[1]).items()
        )
        return summary.replace(" down", f" down ({names})", 1)
    # A line for each placement group adds nothing to the summary, but a repair needs their IDs.
    if name != "PG_DAMAGED":
        messages = [text for text in messages if not text.startswith("pg ")]
    details = join_truncated(map(quote, messages))
    return f"{summary} ({details})" if details else summary


RULES = (Rule("Ceph", Topic.STORAGE, check_ceph, (CEPH_STATUS, CEPH_HOSTS)),)
