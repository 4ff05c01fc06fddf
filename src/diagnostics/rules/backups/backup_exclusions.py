"""Describe the volumes and bind mounts that backup jobs exclude.

A bind mount is always reported as excluded, even if other software backs it up.
"""

from collections.abc import Iterator

from ....cluster.backups.included_volumes import ExcludedVolume
from ....cluster.guests.config import fetch_optional_configs
from ....cluster.guests.machines import is_node_silent
from ....cluster.guests.volumes import parse_disk_size, parse_mount_path
from ....cluster.history.lifetimes import list_own_tasks
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Machine
from ....text.formatting import MAX_NAMES, format_bytes, group_by, inflect, join_truncated
from ....text.sanitize import quote, sanitize
from ....text.times import WEEK
from ....transport.reader import ClusterReader
from ....transport.values import Row

RESTORE_WARNING = "Restoring a backup over a container erases its excluded volumes too."
# The data may well have a backup: the path can be a NAS's share.
BIND_MOUNT_ADVICE = (
    "A container's backup never includes bind mounts, so any data there that matters needs its own "
    "backup."
)


def explain_exclusions(
    history: TaskHistory, excluded: list[ExcludedVolume], machines: list[Machine]
) -> str:
    """Volumes and bind mounts each have their own list, so that many paths hide no disk."""
    sentences = []
    if volumes := [volume for volume in excluded if not volume.host_path]:
        sentences.append(f"Backups exclude {_explain_volumes(history.reader, volumes, machines)}.")
    if erased_ids := {volume.vm_id for volume in volumes if volume.is_erased_by_restore}:
        containers = [machine for machine in machines if machine.vm_id in erased_ids]
        sentences += [RESTORE_WARNING, *_explain_restores(history, containers)]
    if mounts := [volume for volume in excluded if volume.host_path]:
        verb = "also exclude" if volumes else "exclude"
        sentences += [f"Backups {verb} {_format_bind_mounts(mounts, machines)}.", BIND_MOUNT_ADVICE]
    return " ".join(sentences)


def _explain_volumes(
    reader: ClusterReader, volumes: list[ExcludedVolume], machines: list[Machine]
) -> str:
    """List the volumes. Only the configurations of those that the list names are read."""
    named_ids = {volume.vm_id for volume in volumes[:MAX_NAMES]}
    named = (m for m in machines if m.vm_id in named_ids and not is_node_silent(reader, m))
    configs = fetch_optional_configs(reader, named)
    return join_truncated(_format_volume(v, configs.get(v.vm_id, {})) for v in volumes)


def _explain_restores(history: TaskHistory, containers: list[Machine]) -> Iterator[str]:
    """Name the containers that were restored in the last week."""
    restored = []
    end_times = []
    for container in containers:
        restores = (t for t in list_own_tasks(history, container) if t.type == "vzrestore")
        end_time = max((task.end_time for task in restores if task.succeeded), default=0)
        if end_time > history.reader.now - WEEK:
            restored.append(container)
            end_times.append(end_time)
    if restored:
        names = ", ".join(container.short for container in restored)
        if len(restored) > MAX_NAMES:
            names = f"CTs {', '.join(str(container.vm_id) for container in restored)}"
        when = history.reader.fetch_time_formatter().format_when(*end_times)
        yield (
            f"{names} {inflect(restored, 'was', 'were')} restored {when}, so "
            f"{inflect(restored, 'its', 'their')} excluded volumes may be empty now."
        )


def _format_volume(volume: ExcludedVolume, config: Row) -> str:
    """Example: mp0 (8.0 GiB) of CT 201 (mail) at "/var/mail"."""
    size = parse_disk_size(config, volume.option)
    disk = f"{volume.option} ({format_bytes(size)})" if size else volume.option
    path = parse_mount_path(config, volume.option)
    location = f" at {_quote_path(path)}" if path else ""
    return f"{disk} of {volume.guest}{location}"


def _format_bind_mounts(mounts: list[ExcludedVolume], machines: list[Machine]) -> str:
    """Example: the host path "/tank/photos", mounted in CT 102 (files), CT 105 (immich)."""
    node_by_id = {machine.vm_id: machine.node for machine in machines}
    labels = []
    for path, group in group_by(mounts, lambda mount: mount.host_path).items():
        containers = _format_containers({m.guest: node_by_id.get(m.vm_id, "") for m in group})
        labels.append(f"{_quote_path(path)}, mounted in {containers}")
    paths = join_truncated(labels, "; ")
    if len(labels) > MAX_NAMES:  # "and 2 more" alone would seem to count containers
        paths += inflect(labels[MAX_NAMES:], " path", " paths")
    return f"the host {inflect(labels, 'path', 'paths')} {paths}"


def _format_containers(node_by_guest: dict[str, str]) -> str:
    """Name the nodes if there are several, because each may have its own directory at a path."""
    if len(set(filter(None, node_by_guest.values()))) <= 1:
        return join_truncated(node_by_guest)
    return join_truncated(
        f"{guest} on {node}" if node else guest for guest, node in node_by_guest.items()
    )


def _quote_path(path: str) -> str:
    """Proxmox reads a path as bytes, so the API returns each byte of UTF-8 as one character."""
    try:
        text = path.encode("latin-1").decode("utf-8")
    except UnicodeError:  # it is not encoded twice
        text = path
    return quote(sanitize(text))
