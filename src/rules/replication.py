"""Replication: machines whose copy on another node is out of date, because their jobs fail."""

from collections.abc import Iterator

from ..tasks.failure_reasons import get_reason, kind_of
from ..text.formatting import some_of
from ..text.sanitize import clean, quote
from ..text.times import write_pasts
from ..transport.cache import Ttl
from ..transport.endpoint import Source
from ..transport.endpoints import REPLICATION
from ..transport.values import Row, flag, integer, rows_of
from .base import Finding, Rank, Rule
from .context import Facts

# A job that fails is tried again after 5, 10, 15 and then 30 minutes.
JOB_STATES = Source(
    "nodes/{node}/replication",
    "replication",
    seconds=5.0,
    keep=Ttl.REPLICATION_STATUS,
    shows_problem=lambda jobs: any(map(_is_failing, rows_of(jobs))),
)


def _is_failing(job: Row) -> bool:
    return bool(job.get("error")) and not flag(job.get("disable"))


def _find(facts: Facts) -> Iterator[Finding]:
    """Ask the nodes that have jobs.

    Each of them takes a lock of the whole cluster for it, and waits 10 s if there is no quorum.
    """
    machines = {machine.vm_id: machine for machine in facts.machines}
    jobs = [job for job in facts.view.rows(REPLICATION) if not flag(job.get("disable"))]
    guests = (machines.get(integer(job.get("guest")) or 0) for job in jobs)
    nodes = sorted({guest.node for guest in guests if guest} - facts.view.offline)
    if nodes and facts.cluster[1] is False:
        facts.view.miss("replication", "needs quorum")
        return
    failing: dict[str, list[tuple[str, str]]] = {}
    for node, answer in facts.view.read({node: JOB_STATES.of(node) for node in nodes}).items():
        for job in rows_of(answer):
            if _is_failing(job) and facts.is_about(job.get("guest")):
                guest, last = machines.get(integer(job.get("guest")) or 0), job.get("last_sync")
                name = guest.label if guest else clean(job.get("guest"), 20)
                copied = write_pasts([integer(last) or 0], facts.view.now) if last else "never"
                text = f"{name} to {clean(job.get('target'), 63)} (last copied: {copied})"
                why = get_reason(
                    facts.view, f"{JOB_STATES.of(node).path}/{job.get('id')}", job["error"]
                )
                failing.setdefault(kind_of(why, job.get("guest")), []).append((text, why))
    for copies in failing.values():
        text = f"Replication fails of {some_of(text for text, _ in copies)}: {quote(copies[0][1])}"
        yield Finding(Rank.WARNING, f"{text}. Look in Replication of the node.")


RULES = (Rule("replication", _find, (REPLICATION,)),)
