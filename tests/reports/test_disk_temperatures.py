"""Test the temperatures in list_storage.

The values of named models are from users' published smartctl reports, including those in
bsdhw/SMART and linuxhw/EnterpriseDrive on GitHub (CC BY 4.0).
"""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.disks import ONE_DISK, SMART_PATH, set_smart_data
from tests.support.faults import delay_response
from tests.support.periods import list_section
from tests.support.scenarios import healthy_recording
from tests.support.tasks import HOUR

DISK_LIST = "/nodes/pve1/disks/list"


def build_attribute(attribute_id, raw, name="Temperature_Celsius", **fields):
    return {"id": str(attribute_id), "name": name, "raw": raw} | fields


def set_attributes(*attributes):
    return set_smart_data("/dev/sda", {"health": "PASSED", "type": "ata", "attributes": attributes})


def set_text(*lines):
    text = "".join(f"{line}\n" for line in lines)
    return set_smart_data("/dev/sda", {"health": "PASSED", "type": "text", "text": text})


SMART_DATA_AND_DEGREES = {
    "WD Red": (set_attributes(build_attribute(194, "40", value=110)), 40),
    "Seagate IronWolf": (
        set_attributes(
            build_attribute(190, "26 (Min/Max 21/30)", "Airflow_Temperature_Cel"),
            build_attribute(194, "26 (0 21 0 0 0)"),
        ),
        26,
    ),
    "Toshiba MG08": (set_attributes(build_attribute(194, "30 (Min/Max 8/52)")), 30),
    "Crucial MX500": (set_attributes(build_attribute(194, "41 (Min/Max 0/69)")), 41),
    "Samsung 870 EVO": (set_attributes(build_attribute(190, "27", "Airflow_Temperature_Cel")), 27),
    "Intel S3700": (
        set_attributes(
            build_attribute(190, "28 (Min/Max 17/34)", "Temperature_Case"),
            build_attribute(194, "35", "Temperature_Internal"),
        ),
        35,
    ),
    "Kingston UV500": (
        set_attributes(build_attribute(194, "37 (Min/Max 19/50)"), build_attribute(231, "10")),
        37,
    ),
    "Team SSD": (set_attributes(build_attribute(231, "99")), None),
    "PNY CS900": (set_attributes(build_attribute(194, "33 (Min/Max 33/33)")), None),
    "Intenso": (set_attributes(build_attribute(194, "40", normalized=100, threshold=50)), None),
    "FORESEE": (set_attributes(build_attribute(194, "48", normalized=100, threshold=10)), None),
    "TAMMUZ": (set_attributes(build_attribute(194, "31", normalized=100, threshold=50)), 31),
    "a constant as 194 is not replaced by 190": (
        set_attributes(
            build_attribute(190, "40", "Airflow_Temperature_Cel"),
            build_attribute(194, "40", normalized=100, threshold=50),
        ),
        None,
    ),
    "40 with another threshold": (
        set_attributes(build_attribute(194, "40", normalized=100, threshold=10)),
        40,
    ),
    "48 with another normalized value": (
        set_attributes(build_attribute(194, "48", normalized=52, threshold=10)),
        48,
    ),
    "40 with its extremes": (
        set_attributes(build_attribute(194, "40 (Min/Max 21/45)", normalized=100, threshold=50)),
        40,
    ),
    "Corsair Force 3": (set_attributes(build_attribute(194, "128 (0 127 0 129 0)")), None),
    "Samsung 970 EVO": (
        set_text(
            "Temperature:                        41 Celsius",
            "Warning  Comp. Temperature Time:    0",
            "Temperature Sensor 2:               56 Celsius",
        ),
        41,
    ),
    "Plextor M8Pe": (set_text("Temperature:                        -1 Celsius"), None),
    "SAS": (
        set_text("Current Drive Temperature:     34 C", "Drive Trip Temperature:        85 C"),
        34,
    ),
    "USB stick": (set_text("Current Drive Temperature:     0 C"), None),
    "SAS without a value": (
        set_text("Current Drive Temperature:     <not available>", "Drive Trip Temperature: 85 C"),
        None,
    ),
    "NVMe without a value": (set_text("Temperature:                        -"), None),
    "a counter as 190": (set_attributes(build_attribute(190, "12", "SATA_Error_Ct")), None),
    "at its maximum": (set_attributes(build_attribute(194, "71 (Min/Max 8/71)")), 71),
    "at its minimum": (set_attributes(build_attribute(194, "21 (Min/Max 21/30)")), 21),
    "a minimum that begins the maximum": (
        set_attributes(build_attribute(194, "4 (Min/Max 4/45)")),
        4,
    ),
    "SAS with only a limit": (set_text("Drive Trip Temperature:        85 C"), None),
    "no attributes": (set_attributes(), None),
}


@pytest.mark.parametrize("name", SMART_DATA_AND_DEGREES)
def test_a_row_has_a_plausible_temperature_as_a_fact_or_else_none(ask, name):
    smart_data, degrees = SMART_DATA_AND_DEGREES[name]
    answer = ask(ONE_DISK, smart_data, tool="list_storage")
    (disk,) = answer.data["disks"]
    assert (disk["temperature"], disk["smart_problems"]) == (degrees, [])
    temperature = f", temperature {degrees} C" if degrees else ""
    assert f"SMART PASSED, 0% worn{temperature}; holds LVM data" in answer.text
    assert not list_section(answer, "Problems")
    assert not list_section(answer, "Not checked")


@pytest.mark.parametrize(("raw", "threshold"), [("40", 50), ("48", 10)])
def test_a_counter_with_the_values_of_a_constant_temperature_still_counts(ask, raw, threshold):
    values = {"normalized": 100, "threshold": threshold}
    attributes = set_attributes(
        build_attribute(194, raw, **values),
        build_attribute(197, raw, "Current_Pending_Sector", **values),
    )
    (disk,) = ask(ONE_DISK, attributes, tool="list_storage").data["disks"]
    assert (disk["temperature"], disk["smart_problems"]) == (None, [f"{raw} pending sectors"])


def test_a_disk_whose_attributes_are_late_has_no_temperature(ask):
    late = delay_response(f"{SMART_PATH}?disk=/dev/sda", 20)
    answer = ask(ONE_DISK, set_attributes(build_attribute(194, "40")), late, tool="list_storage")
    assert answer.data["disks"][0]["temperature"] is None


def test_a_hot_disks_list_is_cached_and_does_not_stand_in_after_a_timeout(monkeypatch):
    state = ONE_DISK, set_attributes(build_attribute(194, "75"))
    cluster = ChangingCluster(healthy_recording(*state))
    cluster.start(monkeypatch)
    client = new_client()
    for _ in range(2):
        assert [disk.temperature for disk in client.get_all_storage().disks] == [75]
    assert len(cluster.requests_to(DISK_LIST)) == 1

    cluster.clock.sleep(HOUR)
    cluster.change_to(healthy_recording(*state, delay_response(DISK_LIST, 60)))
    assert not client.get_all_storage().disks
