"""Backups: one vzdump task on each node, which saves its guests one after the other."""

from tests.truth.cluster import guest_actions
from tests.truth.cluster.history import (
    FOREVER,
    ROOT,
    Fact,
    Guest,
    Node,
    Run,
    Span,
    Task,
    Verb,
    format_duration,
    format_time,
)
from tests.truth.cluster.simulation import Simulation

STORAGE = "backup"
ARCHIVE_MIB = 31
FAILURE_PROBABILITY = 0.06  # of one guest's backup
GUEST_ERROR = "zstd --threads=1 failed - wrong exit status 70"
JOB_ERROR = "unable to find command 'lvcreate'"
STORAGE_ERROR = (
    "could not activate storage 'backup': unable to activate storage 'backup' - directory is "
    "expected to be a mount point but is not mounted: '/mnt/backup'"
)


def run_job(sim: Simulation, fails_early: bool = False) -> None:
    """Run the backup job on every node that is up. The scheduler needs quorum."""
    sim.nodes_with_overdue_job.clear()
    for node in sim.history.nodes.values():
        if _can_run_job(sim, node):
            sim.history.job.tasks.append(_run_job_on_node(sim, node, fails_early))
        elif node.is_up and node.name not in sim.backup_queues:
            sim.nodes_with_overdue_job.add(node.name)


def run_overdue_job(sim: Simulation) -> None:
    """Run the job once on the nodes that stayed up without quorum, even without "Repeat missed"."""
    for node in sim.history.nodes.values():
        if node.name in sim.nodes_with_overdue_job and _can_run_job(sim, node):
            _run_job_on_node(sim, node)
    sim.nodes_with_overdue_job.clear()


def _can_run_job(sim: Simulation, node: Node) -> bool:
    return node.is_online and sim.history.is_quorate and node.name not in sim.backup_queues


def _run_job_on_node(sim: Simulation, node: Node, fails_early: bool = False) -> Task:
    history, job = sim.history, sim.history.job
    assert job
    exclusions = f" --exclude {','.join(map(str, job.excluded))}" if job.excluded else ""
    options = f"--all 1 --storage {STORAGE} --mode {job.mode}{exclusions} --compress zstd --quiet 1"
    guests = [g for g in history.list_guests(node.name) if g.vm_id not in job.excluded]
    task = _begin_task(sim, node.name, guests, ROOT)
    if fails_early or not node.has_backup_storage:
        _fail_before_first_guest(sim, task, JOB_ERROR if fails_early else STORAGE_ERROR)
    else:
        task.log.append(f"INFO: starting new backup job: vzdump {options}")
        sim.schedule(sim.time + 1, _begin_next_guest, task, job.mode)
    return task


def back_up_manually(sim: Simulation, guest: Guest, user: str) -> None:
    task = _begin_task(sim, guest.node, [guest], user)
    if not sim.history.nodes[guest.node].has_backup_storage:
        _fail_before_first_guest(sim, task, STORAGE_ERROR)
        return
    _log_manual_command(task, guest)
    _begin_next_guest(sim, task, "snapshot")


def begin_endless_backup(sim: Simulation, guest: Guest, user: str) -> None:
    """Begin a backup in snapshot mode that hangs until its node loses power."""
    task = _begin_task(sim, guest.node, [guest], user)
    _log_manual_command(task, guest)
    _lock_guest(sim, task, guest, "snapshot")


def _log_manual_command(task: Task, guest: Guest) -> None:
    options = f"--mode snapshot --storage {STORAGE} --compress zstd --node {guest.node}"
    task.log.append(f"INFO: starting new backup job: vzdump {guest.vm_id} {options}")


def interrupt(sim: Simulation, node: str, outage: Span) -> None:
    """Kill the backup of a node that loses its power. The log just ends.

    The failures last as long as the task, which Proxmox ends when the node is back.
    """
    if node not in sim.backup_queues:
        return
    task = _find_last_task(sim, node)
    for guest in sim.backup_queues.pop(node):
        sim.history.facts.append(Fact(Verb.BACKUP, task.span, node, guest, task.user, False))
        for process in guest.backup_processes:
            process.end = min(process.end, outage.start)
    _record_task(sim, task, succeeded=False)


def record_unfinished(sim: Simulation) -> None:
    """Record the backups that are still running at the end of the history."""
    for node, guests in sim.backup_queues.items():
        task = _find_last_task(sim, node)
        for guest in (None, *guests):
            fact = Fact(Verb.UNFINISHED_BACKUP, task.span, node, guest, task.user)
            sim.history.facts.append(fact)


def _find_last_task(sim: Simulation, node: str) -> Task:
    return next(t for t in reversed(sim.history.tasks) if (t.node, t.type) == (node, "vzdump"))


def _begin_task(sim: Simulation, node: str, guests: list[Guest], user: str) -> Task:
    sim.backup_queues[node] = guests
    return sim.begin_task(node, "vzdump", guests[0].vm_id if len(guests) == 1 else "", user)


def _record_task(sim: Simulation, task: Task, succeeded: bool) -> None:
    fact = Fact(Verb.BACKUP_TASK, task.span, task.node, None, task.user, succeeded, task.status)
    sim.history.facts.append(fact)


def _fail_before_first_guest(sim: Simulation, task: Task, error: str) -> None:
    """End a task whose log has only the error, and so names neither its job nor its guests."""
    sim.end_task(task, error)
    for guest in sim.backup_queues.pop(task.node):
        sim.record(Verb.BACKUP, guest, sim.time, task.user, succeeded=False)
    _record_task(sim, task, succeeded=False)


def _was_interrupted(sim: Simulation, task: Task) -> bool:
    return not sim.history.nodes[task.node].is_up or bool(task.status)


def _begin_next_guest(sim: Simulation, task: Task, mode: str) -> None:
    if _was_interrupted(sim, task):
        return
    if not sim.backup_queues[task.node]:
        _end_task(sim, task)
        return
    guest, began = sim.backup_queues[task.node][0], sim.time
    stops = mode == "stop" and guest.is_running
    _lock_guest(sim, task, guest, mode)
    if stops:
        _stop_for_backup(sim, task, guest)
    elif guest.kind == "qemu" and not guest.is_running:
        guest.backup_processes.append(Run(began, FOREVER, guest.node))
    seconds = sim.random.choice((20, 90, 200, 700)) + sim.random.randrange(30)
    sim.schedule(sim.time + seconds, _end_guest, task, mode, began, stops)


def _lock_guest(sim: Simulation, task: Task, guest: Guest, mode: str) -> None:
    sim.history.locked.add(guest)
    task.log += [
        f"INFO: Starting Backup of VM {guest.vm_id} ({guest.kind})",
        f"INFO: Backup started at {format_time(sim.time)}",
        f"INFO: status = {'running' if guest.is_running else 'stopped'}",
        f"INFO: backup mode: {mode if guest.is_running else 'stop'}",
        f"INFO: {guest.noun} Name: {guest.name}",
    ]


def _stop_for_backup(sim: Simulation, task: Task, guest: Guest) -> None:
    """Stop a guest. A VM has a shutdown task and resumes at once; a container has no task."""
    began = sim.time
    task.log.append("INFO: stopping virtual guest")
    if guest.kind == "qemu":
        guest_actions.run_stop_task(sim, guest, ROOT, "shutdown")
        sim.wait(2, 4)
        sim.begin_run(guest)
        task.log.append(f"INFO: resuming VM again after {sim.time - began} seconds")
    else:
        sim.wait(2, 8)
        sim.end_run(guest)
    sim.record(Verb.STOP_FOR_BACKUP, guest, began, ROOT)


def _end_guest(sim: Simulation, task: Task, mode: str, began: int, was_stopped: bool) -> None:
    if _was_interrupted(sim, task):
        return
    guest = sim.backup_queues[task.node].pop(0)
    sim.history.locked.discard(guest)
    for process in guest.backup_processes:
        process.end = min(process.end, sim.time)
    succeeded, seconds = not sim.chance(FAILURE_PROBABILITY), sim.time - began
    if succeeded:
        task.log.append(f"INFO: archive file size: {ARCHIVE_MIB}MB")
    if was_stopped and guest.kind == "lxc":
        sim.begin_run(guest)
        task.log += ["INFO: restarting vm", f"INFO: guest is online again after {seconds} seconds"]
    if succeeded:
        task.log.append(f"INFO: Finished Backup of VM {guest.vm_id} ({format_duration(seconds)})")
        task.log.append(f"INFO: Backup finished at {format_time(sim.time)}")
    else:
        task.log.append(f"ERROR: Backup of VM {guest.vm_id} failed - {GUEST_ERROR}")
        task.log.append(f"INFO: Failed at {format_time(sim.time)}")
    sim.record(Verb.BACKUP, guest, began, task.user, succeeded)
    _begin_next_guest(sim, task, mode)


def _end_task(sim: Simulation, task: Task) -> None:
    succeeded = not any(line.startswith("ERROR") for line in task.log)
    task.log.append(f"INFO: Backup job finished {'successfully' if succeeded else 'with errors'}")
    sim.end_task(task, "OK" if succeeded else "job errors")
    del sim.backup_queues[task.node]
    _record_task(sim, task, succeeded)
