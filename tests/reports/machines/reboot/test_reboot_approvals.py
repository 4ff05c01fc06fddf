"""Test that no single lost response turns a warning about a reboot into an approval."""

import re
from urllib.parse import urlsplit

import pytest

from tests.support.changing_cluster import new_client
from tests.support.overrides import set_response
from tests.support.periods import build_recorded_call
from tests.support.replay import Replay, normalize_path

KEEPS_QUORUM = "The cluster keeps quorum"
CEPH_AGREES = "Ceph says that it is safe"
# The other requests are about guests, metrics, disks and backups. Without /nodes, the call fails.
ADVICE_PATH = re.compile(
    r"/access/|/cluster/(?!backup|jobs|metrics|san)|/nodes/\w+/(ceph/|tasks\?)"
)
FAULTS = {
    "timeout": {"status": 200, "hangs": True},
    "HTTP 500": {"status": 500, "reason": "got timeout"},
}
# With LMS, three nodes have five votes, so two nodes have no quorum without the QDevice.
LOST_QDEVICE = set_response(
    "/cluster/config/qdevice", {"State": "Connect failed", "Algorithm": "LMS"}
)
WARNINGS = [  # the state, the node, and the approval that must not appear
    ("two-nodes/qdevice-daemon-off-on-other-node", "pve1", KEEPS_QUORUM, ()),
    ("two-nodes/qnetd-off", "pve2", KEEPS_QUORUM, ()),
    ("two-nodes/two-nodes-ha-no-qdevice", "pve2", KEEPS_QUORUM, ()),
    ("everyday/reboot-waits-for-a-guest", "pve1", KEEPS_QUORUM, ()),
    ("ceph/healthy", "pve2", KEEPS_QUORUM, (LOST_QDEVICE,)),
    ("ceph/node-down", "pve3", KEEPS_QUORUM, ()),
    ("ceph/one-osd-down", "pve2", CEPH_AGREES, ()),
    ("ceph/one-monitor-down", "pve2", CEPH_AGREES, ()),
    ("ceph-layouts/cephfs-only-mds", "pve3", CEPH_AGREES, ()),
    ("ceph-layouts/ceph-erasure-4-2", "pve2", CEPH_AGREES, ()),
    ("ceph-layouts/ceph-bucket-renamed", "pve2", CEPH_AGREES, ()),
]


class RecordingReplay(Replay):
    """A replay that collects the requested paths."""

    def __init__(self, recorded):
        super().__init__(recorded, at=0)
        self.requested = set()

    def send(self, request, *, timeout):
        url = urlsplit(request.url)
        self.requested.add(normalize_path(f"{url.path.removeprefix('/api2/json')}?{url.query}"))
        return super().send(request, timeout=timeout)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(
    ("state", "node", "approval", "overrides"), WARNINGS, ids=[case[0] for case in WARNINGS]
)
def test_a_lost_response_never_turns_a_warning_into_an_approval(
    monkeypatch, caplog, state, node, approval, overrides, fault
):
    replay = RecordingReplay(build_recorded_call(state, -1, *overrides).recorded)
    replay.start(monkeypatch)
    responses = replay.before

    def advise(faults):
        replay.before, replay.clock.now = responses | faults, 0
        return " ".join(new_client().get_all_machines(node=node).notes)

    assert approval not in advise({})
    subject = "Ceph" if approval == CEPH_AGREES else "quorum"
    for path in sorted(filter(ADVICE_PATH.match, replay.requested)):
        notes = advise({path: FAULTS[fault]})
        assert approval not in notes, path
        assert subject in notes, path
    assert "Traceback" not in caplog.text
