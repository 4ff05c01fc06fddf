"""Calls and overrides for the real cluster in tests/recordings/replication."""

from tests.support.periods import choose_default_tool, list_section, replay_state


def replay_replication(patch, state, *overrides, tool="", **arguments):
    """Make a call in a recorded state."""
    tool = tool or choose_default_tool(arguments)
    return replay_state(patch, f"replication/{state}", -1, *overrides, tool=tool, **arguments)


def find_problems(answer, text):
    return [line for line in list_section(answer, "Problems") if text in line]


def change_tasks(change):
    """Replace the rows of every task list with the result of `change`."""

    def override(recorded):
        for path, response in recorded["before"].items():
            if path.partition("?")[0].endswith("/tasks") and response["status"] == 200:
                response["data"] = change(response["data"])

    return override


def forget_tasks(**fields):
    """Remove the tasks that have all these fields."""
    return change_tasks(lambda rows: [row for row in rows if not fields.items() <= row.items()])


def list_task(node, task_type, vm_id, start_time, status="OK"):
    """Add a task by root to /cluster/tasks."""
    upid = f"UPID:{node}:0000C350:0A0B0C0D:{start_time:08X}:{task_type}:{vm_id}:root@pam:"
    row = {"upid": upid, "node": node, "type": task_type, "id": str(vm_id), "user": "root@pam"}
    row |= {"starttime": start_time, "endtime": start_time + 2, "status": status}
    return lambda recorded: recorded["before"]["/cluster/tasks"]["data"].append(row)
