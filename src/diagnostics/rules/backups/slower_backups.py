"""Point out the backups that have begun to take longer."""

from collections.abc import Iterator

from ....cluster.backups.backups import BackupJob
from ....cluster.backups.durations import DurationRise, fetch_duration_rises
from ....cluster.tasks.task_lists import TaskHistory
from ....text.formatting import format_duration, join_truncated, pluralize
from ....text.times import TimeFormatter
from ...explanations.retentions import format_jobs
from ..base import Finding, Severity

MAX_DESCRIBED_RISES = 3
ADVICE = (
    "More guests or data, a changed job, or a slower disk or network can cause this. Compare the "
    "logs of a task from before and after."
)


def check_slower_backups(history: TaskHistory, jobs: list[BackupJob]) -> Iterator[Finding]:
    rises = list(fetch_duration_rises(history, jobs))
    if not rises:
        return
    rises.sort(key=lambda rise: rise.usual_seconds - rise.seconds)
    times = history.reader.fetch_time_formatter()
    sentences = [_describe_rise(rise, times) for rise in rises[:MAX_DESCRIBED_RISES]]
    if omitted := rises[MAX_DESCRIBED_RISES:]:
        nodes = join_truncated(sorted({rise.node for rise in omitted}))
        count = pluralize(len(omitted), "more such rise")
        sentences.append(f"Not listed: {count}, on {nodes}.")
    yield Finding(Severity.INFO, " ".join([*sentences, ADVICE]))


def _describe_rise(rise: DurationRise, times: TimeFormatter) -> str:
    """A task does not name its job, so the sentence claims only the job's times."""
    return (
        f"Backups take longer on {rise.node}: the successful tasks at the times of "
        f"{format_jobs([rise.job.config])} have taken about {format_duration(rise.seconds)} since "
        f"{times.format_date(rise.start_time)}, whereas most earlier ones took up to "
        f"{format_duration(rise.usual_seconds)}."
    )
