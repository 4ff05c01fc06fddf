"""A bounded search through the configurations of guests that the answer is not about."""

from ...models import Machine
from ...text.formatting import group_by
from ...transport.errors import is_unanswered
from ...transport.reader import GRACE_TIMEOUT, ClusterReader
from ...transport.throttle import MAX_CONCURRENT_REQUESTS
from .config import (
    GuestConfig,
    build_config_endpoint,
    fetch_config,
    fetch_machines_with_configs,
    fetch_optional_configs,
    parse_config,
)

MAX_CONFIG_LOOKUPS = 30  # in one search, or for each node in one round
MAX_SECONDS_FOR_ROUNDS = 2.0  # no further round begins after this time

type GuestConfigs = list[tuple[Machine, GuestConfig]]


def select_guests_within_limit(guests: list[Machine]) -> list[Machine]:
    """Return all guests if one search can read them, or else the running ones, or else none."""
    if len(guests) <= MAX_CONFIG_LOOKUPS:
        return guests
    running = [guest for guest in guests if guest.runs]
    return running if len(running) <= MAX_CONFIG_LOOKUPS else []


def fetch_first_configs(reader: ClusterReader, guests: list[Machine]) -> GuestConfigs:
    """Fetch the configurations of the first MAX_CONFIG_LOOKUPS guests concurrently."""
    return fetch_machines_with_configs(reader, guests[:MAX_CONFIG_LOOKUPS])


def fetch_first_optional_configs(reader: ClusterReader, guests: list[Machine]) -> GuestConfigs:
    """Like `fetch_first_configs`, but a failed request is no gap."""
    rows = fetch_optional_configs(reader, guests[:MAX_CONFIG_LOOKUPS])
    return [(guest, parse_config(rows[guest.vm_id])) for guest in guests if guest.vm_id in rows]


def fetch_first_configs_in_turn(
    reader: ClusterReader, guests: list[Machine], until: float
) -> GuestConfigs:
    """Send one request at a time, to keep the node's queue free for other rules' task logs.

    No further request is sent once `reader.elapsed` has reached `until`.
    """
    configs = []
    for guest in guests[:MAX_CONFIG_LOOKUPS]:
        may_fetch = reader.elapsed < until or reader.has_requested(build_config_endpoint(guest))
        if may_fetch and (config := fetch_config(reader, guest)):
            configs.append((guest, config))
    return configs


def fetch_configs_in_rounds(
    reader: ClusterReader, guests: list[Machine], subject: str
) -> GuestConfigs:
    """Fetch as many configurations as time allows, and record the rest as a gap about `subject`.

    A timeout includes the wait in a node's queue, so other requests get their turn between rounds.
    """
    until = reader.elapsed + MAX_SECONDS_FOR_ROUNDS
    queues = list(group_by(guests, lambda guest: guest.node).values())
    configs = []
    while any(queues):
        batch = [*queue[:MAX_CONFIG_LOOKUPS] for queue in queues]
        configs += fetch_machines_with_configs(reader, batch)
        queues = [queue[MAX_CONFIG_LOOKUPS:] for queue in queues]
        if any(queues) and (reader.elapsed > until or reader.is_out_of_time):
            reader.gaps.add(subject, "there are too many to check them all in time")
            break
    return configs


def fetch_configs_in_pairs(
    reader: ClusterReader, guests: list[Machine], subject: str
) -> GuestConfigs:
    """Send two requests per node at a time, to leave room in the node's queue for other rules.

    The search of a node ends if the call runs out of time, or if the first two requests to that
    node get no response. The remaining guests are a gap about `subject`.
    """
    queues = group_by(guests, lambda guest: guest.node).values()
    workers = [reader.api.submit(_request_in_pairs, reader, queue) for queue in queues]
    for worker in workers:
        worker.result()
    requested = []
    for guest in guests:
        if reader.has_requested(build_config_endpoint(guest)):
            requested.append(guest)
        else:
            reader.gaps.add(subject, "not all guests could be checked in time", guest.node)
    return fetch_machines_with_configs(reader, requested)


def _request_in_pairs(reader: ClusterReader, guests: list[Machine]) -> None:
    # Another node that hangs can use up the call's time before the search begins.
    earliest_end = reader.elapsed + GRACE_TIMEOUT
    for index in range(0, len(guests), MAX_CONCURRENT_REQUESTS):
        pair = guests[index : index + MAX_CONCURRENT_REQUESTS]
        responses = reader.fetch_many({guest.vm_id: build_config_endpoint(guest) for guest in pair})
        # Once the node has responded, a timeout is more likely due to the wait in its queue.
        is_node_silent = index == 0 and all(map(is_unanswered, responses.values()))
        is_late = reader.is_out_of_time and reader.elapsed > earliest_end
        if is_node_silent or is_late:
            return


def record_unchecked_guests(
    reader: ClusterReader, subject: str, guests: list[Machine], configs: GuestConfigs
) -> None:
    """Record a gap if a search did not read the configuration of each guest."""
    if len(configs) < len(guests):
        reader.gaps.add(subject, f"only {len(configs)} of {len(guests)} were checked")
