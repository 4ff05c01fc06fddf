"""Detects that a VM's disk I/O and outgoing traffic have ceased, which its averages would hide.

The silence must have more rows than all of the period's silences before the VM's last activity.
After a gap in the data, it counts from the end of that gap. Time in which the VM was off does not
count. Coarse rows can drop a short boot, which leaves no activity before the silence.

Containers are not checked. The silence must continue to the last measurement, which in a long
period can be hours or, on Proxmox VE 8, days old. A healthy router can look silent, because Proxmox
does not measure the I/O of passed-through PCI or USB devices.
"""

from ...models import Silence
from ...text.period import Span
from ...text.times import MINUTE, TimeFormatter
from .samples import Metric, Samples

MIN_SILENCE = 30 * MINUTE
NO_ACTIVITY = (0, 0)  # the rates of disk I/O and of outgoing traffic


def detect_silence(samples: Samples) -> Span | None:
    """Return the silence with which the samples end, unless it is short or usual for the VM."""
    rates = list(zip(samples.values[Metric.DISK], samples.values[Metric.NETWORK_OUT], strict=True))
    if not rates or rates[-1] != NO_ACTIVITY:
        return None
    last_active = max((index for index, rate in enumerate(rates) if any(rate)), default=None)
    # The activity must be from the same run, because the backup of a stopped VM has silent rows.
    if last_active is None or None in samples.values[Metric.CPU][last_active:]:
        return None

    first = len(rates) - 1
    # Missing rows have no samples, so only the times show them.
    while rates[first - 1] == NO_ACTIVITY and samples.ends[first - 1] == samples.starts[first]:
        first -= 1
    span = Span(samples.starts[first], samples.ends[-1])
    is_unusual = len(rates[first:]) > rates[:last_active].count(NO_ACTIVITY)
    return span if is_unusual and span.duration >= MIN_SILENCE else None


def build_silence(span: Span, times: TimeFormatter) -> Silence:
    since, until = map(int, span)
    return Silence(since, times.format_with_day(since), until, times.format_with_day(until))
