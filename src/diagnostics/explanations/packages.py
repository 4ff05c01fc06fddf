"""Text about package upgrades. An upgrade is never presented as the cause of anything.

APT's runs are not events of the timeline, because events would suppress the notes on an empty
period. A repair leaves no record, so a failed run is reported as a fact, not as a problem.
"""

from collections.abc import Collection

from ...cluster.nodes.apt_history import (
    RECENT_DAYS,
    AptResult,
    AptRun,
    PackageChange,
    fetch_apt_runs,
    fetch_recent_apt_runs,
)
from ...text.formatting import (
    format_repeat_count,
    group_by,
    inflect,
    join_present,
    join_truncated,
    pluralize,
)
from ...text.period import Span
from ...text.times import TimeFormatter
from ...transport.reader import ClusterReader

MAX_RECENT_SENTENCES = 3
MAX_PERIOD_SENTENCES = 6
MAX_NAMED_CHANGES = 15  # all main packages, with several kernels
OUTCOME_BY_RESULT = {
    AptResult.FAILED: "failed",
    AptResult.INTERRUPTED: "was interrupted",
    AptResult.RUNNING: "is still running",
    AptResult.RUNNING_OR_INTERRUPTED: "is still running or was interrupted",
}
REMARK_BY_ACTION = {  # nouns, which are also true of a plan
    "install": "(installation)",
    "reinstall": "(reinstallation)",
    "downgrade": "(downgrade)",
    **dict.fromkeys(("remove", "purge", "disappear"), "(removal)"),
}
ABORTED_RESULTS = (AptResult.FAILED, AptResult.INTERRUPTED)
WAIT_ADVICE = "Do not reboot the node while APT is running."
AUDIT_ADVICE = "Do not reboot {} until dpkg --audit there lists no incomplete package."
MORE_RUNS_HINT = (
    "A short period (since and until) can show more, and pvenode apt history lists all of a "
    "node's runs."
)


def describe_incomplete_packages(node: str, names: list[str]) -> str:
    """Warn of incomplete packages, and give the steps that repair them.

    dpkg --configure skips a half-installed package without an error, so APT has to follow. The
    command is named because apt upgrade is unsafe on Proxmox VE. If a package has failed to unpack,
    APT refuses to work without --fix-broken. With it, APT removes what it cannot complete.
    """
    return (
        f"Not completely installed on {node}: {join_truncated(names)}. Do not reboot the node "
        "until its upgrade has finished and dpkg --audit there lists no incomplete package. If no "
        "upgrade is running, run dpkg --configure -a, and then apt dist-upgrade --fix-broken. "
        "Answer n if it would remove proxmox-ve, ceph, zfsutils-linux or anything that you are "
        "unsure of."
    )


def explain_recent_apt_runs(reader: ClusterReader, nodes: Collection[str]) -> list[str]:
    """Describe the notable runs of the last two weeks."""
    runs = fetch_recent_apt_runs(reader, nodes)
    notable = list(filter(_is_notable, runs))
    sentences, shown_count = _explain_runs(reader, notable, MAX_RECENT_SENTENCES)
    if shown_count < len(notable):
        sentences.append(_describe_omitted(len(runs) - shown_count, f"the last {RECENT_DAYS} days"))
    return sentences


def explain_apt_runs_of_period(
    reader: ClusterReader, nodes: Collection[str], period: Span
) -> list[str]:
    """Describe all runs of a period if they are few, and otherwise the notable ones."""
    runs = fetch_apt_runs(reader, nodes, period)
    candidates = runs if len(runs) <= MAX_PERIOD_SENTENCES else list(filter(_is_notable, runs))
    sentences, shown_count = _explain_runs(reader, candidates, MAX_PERIOD_SENTENCES)
    if shown_count < len(runs):
        sentences.append(_describe_omitted(len(runs) - shown_count, "this period"))
    return sentences


def explain_unresolved_apt_run(reader: ClusterReader, node: str) -> list[str]:
    """Describe a node's last run of the last two weeks, unless it has succeeded."""
    runs = [run for run in fetch_recent_apt_runs(reader, [node]) if run.is_unresolved]
    if not runs:
        return []
    text = _describe_runs(runs, reader.fetch_time_formatter())
    return [text if runs[0].result in ABORTED_RESULTS else f"{text} {WAIT_ADVICE}"]


def _is_notable(run: AptRun) -> bool:
    return run.installs_main_package or run.is_unresolved


def _explain_runs(reader: ClusterReader, runs: list[AptRun], limit: int) -> tuple[list[str], int]:
    """Return the most important sentences, oldest first, and the number of runs in them."""
    groups = group_by(runs, lambda run: (run.result, run.changes)).values()
    shown = sorted(sorted(groups, key=_rank)[-limit:], key=lambda group: group[0].start_time)
    sentences = [_describe_runs(group, reader.fetch_time_formatter()) for group in shown]
    return sentences, sum(map(len, shown))


def _rank(runs: list[AptRun]) -> tuple[bool, bool, bool, int]:
    last = runs[-1]
    is_unresolved = any(run.is_unresolved for run in runs)
    return is_unresolved, last.installs_main_package, not last.succeeded, last.start_time


def _describe_runs(runs: list[AptRun], times: TimeFormatter) -> str:
    """Describe runs that have the same result and the same named changes."""
    result, changes = runs[0].result, runs[0].changes
    nodes = sorted({run.node for run in runs})
    where_and_when = f"on {', '.join(nodes)} {times.format_when(*(r.start_time for r in runs))}"
    names = join_truncated(map(_format_change, changes), limit=MAX_NAMED_CHANGES)
    if result is AptResult.SUCCEEDED:
        counts = {run.package_count for run in runs}
        count = f"{'up to ' if len(counts) > 1 else ''}{pluralize(max(counts), 'package')}"
        each = f" in each of {len(runs)} runs" if len(runs) > 1 else ""
        joiner = ":" if counts == {len(changes)} else ", including"
        return f"APT logged changes to {count}{each} {where_and_when}{joiner} {names}."
    count = format_repeat_count(len(runs), is_minimum=False) if len(runs) > len(nodes) else ""
    return join_present(
        f"APT started{count} {where_and_when}, and {OUTCOME_BY_RESULT[result]}.",
        names and f"Its plan included {names}.",
        result in ABORTED_RESULTS and AUDIT_ADVICE.format(inflect(nodes, "the node", "a node")),
        separator=" ",
    )


def _format_change(change: PackageChange) -> str:
    """Examples: qemu-server 9.2.1 to 9.2.2, htop 3.4.1-5 (removal)."""
    versions = dict.fromkeys((change.old_version, change.new_version))  # equal if reinstalled
    remark = REMARK_BY_ACTION.get(change.action)
    return join_present(
        change.package, join_present(*versions, separator=" to "), remark, separator=" "
    )


def _describe_omitted(count: int, period: str) -> str:
    return f"Not listed: {pluralize(count, 'run')} of APT in {period}. {MORE_RUNS_HINT}"
