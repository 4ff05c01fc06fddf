"""Finds the times in which a running node's outgoing traffic was 0, which an average would hide.

A node's `netout` is the sum of its own physical network cards (`update_node_status` in pvestatd),
so the node may still have sent through a card that is passed through to a router VM. While a node
is off, and when a reboot resets the counter, `netout` is unknown instead of 0.

A card that Proxmox does not count looks silent too. Before 8.4.7, that is a card with a custom name
such as lan0. In later versions of 8.4, it is a card that was added after pvestatd started.

A coarse row is 0 only if all its known minutes are, but up to half of them can be unknown. Such a
row can therefore hide a reboot, and a silence that is shorter than two rows can be missed.
"""

from typing import NamedTuple

from ...text.formatting import pluralize
from ...text.period import Span
from ...text.times import TimeFormatter
from .samples import Metric, Samples
from .silence import MIN_SILENCE

MAX_LISTED_SILENCES = 3


class NetworkSilences(NamedTuple):
    """The times in which Proxmox counted nothing sent by a node's own network cards."""

    spans: list[Span]  # newest first
    measured: Span  # the period's data; a silence at either end may extend beyond it


def detect_network_silences(samples: Samples) -> NetworkSilences | None:
    """Return None if there is no long silence, or if the node never sent anything."""
    rates = samples.values[Metric.NETWORK_OUT]
    if not any(rates):
        return None
    spans: list[Span] = []
    for start, end, rate in zip(samples.starts, samples.ends, rates, strict=True):
        if rate != 0:
            continue
        if spans and spans[-1].end == start:
            spans[-1] = Span(spans[-1].start, end)
        else:
            spans.append(Span(start, end))
    long_spans = [span for span in reversed(spans) if span.duration >= MIN_SILENCE]
    measured = Span(samples.starts[0], samples.ends[-1])
    return NetworkSilences(long_spans, measured) if long_spans else None


def describe_network_silences(silences: NetworkSilences, times: TimeFormatter) -> str:
    """Give the latest silences, and count the earlier ones."""
    listed = silences.spans[:MAX_LISTED_SILENCES]
    text = ", ".join(_format_span(span, silences.measured, times) for span in listed)
    if earlier_count := len(silences.spans) - len(listed):
        text += f", and {pluralize(earlier_count, 'earlier time')}"
    statement = "Proxmox counted nothing sent by the node's own network cards"
    return f"the node was running, but {statement}: {text}"


def _format_span(span: Span, measured: Span, times: TimeFormatter) -> str:
    """Example: Sat 23:00 to today 07:00 (the period's last measurement)"""
    start, end = map(times.format_with_day, span)
    if span.start == measured.start:
        start += " (the period's first measurement)"
    if span.end == measured.end:
        end += " (the period's last measurement)"
    return f"{start} to {end}"
