"""Test that answers do not depend on the order of API responses. The tests use real threads."""

import asyncio
import random

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.settings import Settings

CALL_COUNT = 20
MAX_DELAY = 0.01  # seconds
FORBIDDEN_PATHS = (
    "/cluster/backup",
    "/cluster/replication",
    "/cluster/config/qdevice",
    "/nodes/pve1/tasks",
    "/nodes/pve2/tasks",
    "/nodes/pve1/services",
    "/nodes/pve2/disks/lvmthin",
)


@pytest.fixture
def client_with_refused_requests(sample_cluster, configured):
    """Provide a client for a cluster that refuses some requests, each after a random delay."""
    delays = random.Random(0)

    async def refuse(request):
        await asyncio.sleep(delays.uniform(0, MAX_DELAY))
        return web.Response(status=403, reason="Permission check failed (/, Sys.Audit)")

    sample_cluster.raw.update(dict.fromkeys(FORBIDDEN_PATHS, refuse))
    return ProxmoxClient(Settings.parse(configured))


def test_the_unchecked_items_are_the_same_in_every_call_of_list_infrastructure(
    client_with_refused_requests,
):
    answers = {
        tuple(client_with_refused_requests.get_overview().not_seen) for _ in range(CALL_COUNT)
    }
    assert len(answers) == 1
    assert all(subject in str(answers) for subject in ("backup jobs", "services", "thin pools"))


def test_the_notes_are_the_same_in_every_call_of_list_machines(client_with_refused_requests):
    answers = {
        tuple(client_with_refused_requests.get_all_machines(name="db").notes)
        for _ in range(CALL_COUNT)
    }
    assert len(answers) == 1
    assert all(subject in str(answers) for subject in ("backup jobs", "replication jobs"))
