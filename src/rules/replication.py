"""Replication: machines whose copy on another node is out of date, because their jobs fail."""

from collections.abc import Iterator

from ..tasks.failure_reasons import fetch_failure_reason, normalize_error
from ..text.formatting import join_truncated
from ..text.sanitize import quote, sanitize
from ..transport.cache import Ttl
from ..transport.endpoint import Endpoint
from ..transport.endpoints import REPLICATION_JOBS
from ..transport.values import Row, parse_bool, parse_int, parse_rows
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

# A job that fails is tried again after 5, 10, 15 and then 30 minutes.
JOB_STATES = Endpoint(
    "nodes/{node}/replication",
    "replication",
    timeout=5.0,
    cache_ttl=Ttl.REPLICATION_STATUS,
    shows_problem=lambda jobs: any(map(_is_failing, parse_rows(jobs))),
)


def _is_failing(job: Row) -> bool:
    return bool(job.get("error")) and not parse_bool(job.get("disable"))


def _find(context: RuleContext) -> Iterator[Finding]:
    """Ask the nodes that have jobs.

    Each of them takes a lock of the whole cluster for it, and waits 10 s if there is no quorum.
    """
    machines = {machine.vm_id: machine for machine in context.machines}
    jobs = [
        job
        for job in context.reader.fetch_list(REPLICATION_JOBS)
        if not parse_bool(job.get("disable"))
    ]
    guests = (machines.get(parse_int(job.get("guest")) or 0) for job in jobs)
    nodes = sorted({guest.node for guest in guests if guest} - context.reader.offline)
    if nodes and context.quorum[1] is False:
        context.reader.gaps.add("replication", "needs quorum")
        return
    failing: dict[str, list[tuple[str, str]]] = {}
    for node, answer in context.reader.fetch_many(
        {node: JOB_STATES.for_node(node) for node in nodes}
    ).items():
        for job in parse_rows(answer):
            if _is_failing(job) and context.covers(job.get("guest")):
                guest, last = machines.get(parse_int(job.get("guest")) or 0), job.get("last_sync")
                name = guest.label if guest else sanitize(job.get("guest"), 20)
                copied = (
                    context.reader.times.format_range([parse_int(last) or 0]) if last else "never"
                )
                text = f"{name} to {sanitize(job.get('target'), 63)} (last copied: {copied})"
                why = fetch_failure_reason(
                    context.reader,
                    f"{JOB_STATES.for_node(node).path}/{job.get('id')}",
                    job["error"],
                )
                failing.setdefault(normalize_error(why, job.get("guest")), []).append((text, why))
    for copies in failing.values():
        text = f"Replication fails of {join_truncated(text for text, _ in copies)}: {quote(copies[0][1])}"
        yield Finding(Severity.WARNING, f"{text}. Look in Replication of the node.")


RULES = (Rule(Topic.REPLICATION, "replication", _find, (REPLICATION_JOBS,)),)
