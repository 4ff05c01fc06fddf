"""Synthetic RRD data for the storages of the real host in tests/recordings/default-host."""

from tests.support.overrides import set_response, set_storage
from tests.support.periods import (
    build_recorded_call,
    choose_default_tool,
    list_section,
    replay_state,
)
from tests.support.tasks import DAY, HOUR

GIB = 1 << 30
STATE = "default-host/healthy"
NOW = build_recorded_call(STATE).recorded["now"]
READINGS_PER_ROW = 6
STEPS = [HOUR // 2, 3 * HOUR]  # of the week's rows in Proxmox VE 9 and 8
MONTH_STEP_BY_STEP = {HOUR // 2: HOUR // 2, 3 * HOUR: 12 * HOUR}


def replay_host(patch, *overrides, tool="", **arguments):
    tool = tool or choose_default_tool(arguments)
    return replay_state(patch, STATE, -1, *overrides, tool=tool, **arguments)


def list_space_problems(answer):
    return [line for line in list_section(answer, "Problems") if ': Storage "' in line]


def find_storage(answer, name):
    return next(row for row in answer.data["storages"] if row["storage"] == name)


def count_nights(age):
    """Count the nightly backups since that time. The last one was 8 hours ago."""
    return (age + 16 * HOUR) // DAY


def build_rows(figures_at, step, days, readings=READINGS_PER_ROW):
    rows = []
    for end in range(NOW // step * step - days * DAY + step, NOW + 1, step):
        total = used = 0
        for moment in range(end, end - step, -step // readings):
            size, usage = figures_at(NOW - moment)
            total += size
            used += usage
        rows.append({"time": end, "total": total * GIB / readings, "used": used * GIB / readings})
    return rows


def set_history(name, figures_at, step=STEPS[0], reserve=0, node="pve"):
    """Set a storage's week and current figures. `figures_at` maps an age to GiB: (total, used)."""
    total, used = (int(figure * GIB) for figure in figures_at(0))
    free = max(total - used - int(reserve * GIB), 0)
    rows = build_rows(figures_at, step, 7)
    return [
        set_response(f"/nodes/{node}/storage/{name}/rrddata?timeframe=week", rows),
        set_storage(name, node=node, total=total, used=used, avail=free),
    ]


def set_month(name, figures_at, step, days=30, node="pve"):
    """Set a storage's month. `step` is that of the week's rows."""
    readings = 1 if step < HOUR else READINGS_PER_ROW  # a month of short rows is slow to build
    rows = build_rows(figures_at, MONTH_STEP_BY_STEP[step], days, readings)
    return set_response(f"/nodes/{node}/storage/{name}/rrddata?timeframe=month", rows)
