"""Say whether a guest that serves a storage starts before the machines that need the storage.

At boot, a node starts its machines by the `order` in `startup`, those without one last, and then by
ID. After each, it waits for that machine's `up` delay (`startall` in PVE/API2/Nodes.pm). No delay
guarantees that a share is ready.
"""

import math
from functools import partial

from ....cluster.guests.config import GuestConfig
from ....cluster.nodes.reboot_impact import GuestConfigs, Prediction, RebootOutcome
from ....cluster.storage.served_storages import ServedStorage, fetch_dependent_storages
from ....models import Machine
from ....text.formatting import group_by
from ....text.names import format_names_or_ids, format_storage_names
from .situation import Reboot

RISK_BY_OUTCOME = {
    RebootOutcome.NEEDS_SERVING_GUEST: "may not start",
    RebootOutcome.MOUNTS_SERVED_STORAGE: "may start with an empty bind mount",
}


def explain_start_order(
    reboot: Reboot, served: list[ServedStorage], predictions: list[Prediction]
) -> list[str]:
    """Return one line for each serving guest that a machine needs at boot."""
    lines = []
    for group in group_by(served, lambda match: match.guest.vm_id).values():
        names = {*fetch_dependent_storages(reboot.reader, s.storage) for s in group}
        dependent = [
            prediction._replace(storages=needed)
            for prediction in predictions
            if prediction.outcome in RISK_BY_OUTCOME
            if (needed := names.intersection(prediction.storages))
        ]
        if dependent:
            lines.append(_describe_dependencies(reboot.configs, group[0].guest, dependent))
    return lines


def _describe_dependencies(
    configs: GuestConfigs, server: Machine, predictions: list[Prediction]
) -> str:
    sentences = []
    groups = group_by(predictions, lambda p: (p.outcome, p.machine.vm_id == server.vm_id))
    for (outcome, is_server), group in groups.items():
        names = format_names_or_ids([prediction.machine for prediction in group])
        storages = format_storage_names(name for p in group for name in p.storages)
        if is_server:
            condition = f"because it uses {storages}, which it serves itself"
        else:
            condition = f"unless {server.short} is already serving {storages}"
        sentences.append(f"After the reboot, {names} {RISK_BY_OUTCOME[outcome]} {condition}.")
    users = [p.machine for p in predictions if p.machine.vm_id != server.vm_id]
    for template, machines in group_by(users, partial(_choose_template, configs, server)).items():
        sentences.append(template.format(server=server.short, users=format_names_or_ids(machines)))
    return " ".join(sentences)


def _choose_template(configs: GuestConfigs, server: Machine, user: Machine) -> str:
    """Return the sentence on whether `server` starts before `user`."""
    config = configs.get(server.vm_id)
    if server.managed:
        return "The start order does not apply to {server}, which HA manages."
    if not config:
        return "The start order of {server} could not be read."
    if not config.starts_at_boot:
        return "{server} is not set to start at boot."
    if user.managed:
        return "The start order does not apply to {users}, which HA manages."
    server_order = _get_order(config)
    user_order = _get_order(configs[user.vm_id])
    delay = f"a delay of {config.startup_delay} s" if config.startup_delay else "no delay set"
    if server_order < user_order:
        return f"{{server}} is set to start before {{users}}, with {delay}."
    if server_order == user_order and server.vm_id < user.vm_id:
        return f"{{server}} comes before {{users}} only by its lower ID, with {delay}."
    return "{server} is not set to start before {users}."


def _get_order(config: GuestConfig) -> float:
    return math.inf if config.startup_order is None else config.startup_order
