"""Test that no request competes with the thaw of a guest during a backup or snapshot."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import set_machine
from tests.support.scenarios import healthy_recording


@pytest.mark.parametrize("lock", ["backup", "snapshot", "migrate"])
@pytest.mark.parametrize(
    "call", [{"name": "100"}, {"details": True}, {"name": "10.9.9.9"}], ids=str
)
def test_a_vm_that_may_be_frozen_is_named_but_not_asked(monkeypatch, lock, call):
    cluster = ChangingCluster(healthy_recording(set_machine("qemu/100", lock=lock)))
    cluster.start(monkeypatch)
    notes = new_client().get_all_machines(**call).notes
    is_asked = any("/100/agent/" in request.path for request in cluster.exchanges)
    assert is_asked is (lock == "migrate")
    note = (
        f"No IP address is known for VM 100 (web): a {lock} can pause the guest's writes, so its "
        "addresses and disk usage are not requested while it is locked."
    )
    assert (note in notes) is not is_asked
    about_agents = [note for note in notes if "agent" in note]
    # By default, an agent that is asked lists no file systems.
    assert all(note.endswith("responds, but does not report it.") for note in about_agents)
    assert ("VM 100" in " ".join(about_agents)) is (is_asked and call != {"name": "10.9.9.9"})


def test_a_container_keeps_its_addresses_during_a_backup(ask):
    answer = ask(set_machine("lxc/200", lock="backup"), tool="list_machines", name="200")
    assert answer.data["machines"][0]["addresses"]
