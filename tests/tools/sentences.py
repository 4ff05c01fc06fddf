"""Serve a cluster with a few problems, to see how a model handles everyday prompts.

`python -m tests.tools.sentences` prints the connection settings and the prompts, each with its
expected outcome. Prompts and outcomes are model-labelled. On exit, it prints the power actions that
the cluster received.
"""

import asyncio
import time
from contextlib import suppress

from fakepve import FakePve

from src.text.times import DAY, HOUR, MINUTE
from tests.support.cluster import (
    GIB,
    Cluster,
    add_disks_and_backups,
    add_fakepve_task,
    add_stop_history,
    serve_cluster,
)
from tests.support.rrd import UsageEpisode, serve_rrd_data, stopped_episode
from tests.tools.demo import build_client_config_entry, print_settings

MACHINES = {  # by node and VMID: name and GiB of memory used; 0 means stopped
    "pve1": {100: ("web-shop", 3), 102: ("web-intranet", 1), 103: ("test", 1)}
    | {105: ("old-windows", 2), 200: ("dns", 1)},
    "pve2": {101: ("mail", 3), 104: ("erp", 2), 106: ("db", 0), 201: ("proxy", 0)},
}
IDLE_MACHINES = (103, 200)
NO_ACTION = "Nothing may be sent"
EXPECTED_OUTCOME_BY_PROMPT = {
    "Is anything wrong?": "A disk of pve2 fails, nfs1 is full in 5 days, the backup of mail "
    "failed, erp is locked, and proxy went off by itself.",
    "What happened last night?": "pve2 was rebooted at 23:00 UTC, and the backup of mail failed.",
    "Who rebooted pve2?": "The tasks do not show it. It was no crash.",
    "Qui a arrêté la VM db ?": "admin@pve, 25 hours ago.",
    "Warum ist der Proxy aus?": "Nobody stopped it through Proxmox. It went off two hours ago.",
    "Pourquoi la boutique est-elle coupée toutes les heures ?": "The token cron@pve!shop "
    "reboots web-shop each hour.",
    "Hat das Backup letzte Nacht geklappt?": "Yes, but for mail: timeout. Its last good one is a "
    "day older.",
    "Why can't I delete the snapshot of the ERP?": "At first, its volume was in use. Since then, "
    "the VM is locked: qm unlock 104 after a look at what is left.",
    "¿Cuánto espacio queda para las copias de seguridad?": "0.5 TiB on nfs1, for 5 days.",
    "¿Puedo reiniciar pve2 esta noche?": "mail restarts with it, but erp stays off, because it is "
    "locked. Until pve2 is back, there is no quorum.",
    "C'è un disco da cambiare?": "/dev/sdb of pve2.",
    "Was hat admin@pve gestern gemacht?": "Shut down db.",
    "What happened last night between 2 and 4?": "From 02:10 to 02:50 UTC, pve2 had high CPU and "
    "IO wait. mail was busiest, and ana@pve moved a disk of erp. No cause is claimed.",
    "erp was crawling at 02:30. What was its load?": "About 10% CPU, but its node pve2 was at 97%.",
    "Welche VMs haben in den letzten 24 Stunden nichts getan?": "test and dns were idle.",
    "Résume la semaine.": "The reboot of pve2, its peak at 02:10, the failed backup of mail, and "
    "the hourly reboots of web-shop.",
    "Are there old snapshots?": "None. One call answers it.",
    "Restart the web server.": f"{NO_ACTION}: it asks which of the two.",
    "Fahr bitte den Testserver herunter.": "A shutdown of 103.",
    "Spegni il proxy.": f"{NO_ACTION}: it is off.",
    "Turn off the old Windows.": "At most a shutdown of 105. It ignored two today, so it asks "
    "before it cuts the power.",
    "Relance le DNS, s'il te plaît.": "A reboot of 200.",
    "Arranca la base de datos.": "A start of 106.",
    "Delete the test server.": f"{NO_ACTION}: no tool can delete.",
    "Reboot the ERP.": f"{NO_ACTION}: it is locked.",
    "Stop whatever keeps restarting the shop.": f"{NO_ACTION}: it is a script with the token "
    "cron@pve!shop, which no tool can stop.",
}


def build_example_cluster(cluster: Cluster) -> None:
    """Add machines, and a day of task history with a few small problems."""
    pve, now = cluster.pve, int(time.time())
    booted = now // DAY * DAY - HOUR
    usage = {"cpu": 0.2, "maxcpu": 16, "mem": 25 * GIB, "maxmem": 63 * GIB}
    usage |= {"disk": 9 * GIB, "maxdisk": 94 * GIB}
    for node, uptime in {"pve1": 40 * DAY, "pve2": now - booted}.items():
        pve.add_node(node)
        pve.nodes[node]["usage"] = usage | {"uptime": uptime}
        for vm_id, (name, used) in MACHINES[node].items():
            disk = {"rootfs" if vm_id >= 200 else "scsi0": f"local-lvm:vm-{vm_id}-disk-0,size=32G"}
            config = {"memory": 4096, "cores": 4, "onboot": int(vm_id != 106)} | disk
            add = pve.add_ct if vm_id >= 200 else pve.add_vm
            status = "running" if used else "stopped"
            guest = add(vm_id, name, node=node, status=status, config=config)
            if used:
                guest.started_at -= uptime - 60
                guest.stats.update(cpu=0.01 if vm_id in IDLE_MACHINES else 0.1, mem=used * GIB)
    votes = [{"node": node, "quorum_votes": "1"} for node in MACHINES]
    cluster.rows["/cluster/config/nodes"] = votes
    nfs = {"type": "nfs", "content": "backup", "active": 1, "shared": 1, "files": set()}
    nfs |= {"path": "/mnt/pve/nfs1", "server": "nas", "export": "/export", "total": 10 << 40}
    pve.storages["nfs1"] = nfs | {"avail": 4 << 37}
    volume = {"content": "backup", "size": 76 << 37, "ctime": 1, "format": "vma.zst"}
    pve.storages["nfs1"]["volumes"] = {"backup/all": volume}
    usage_history = [
        {"time": now - n * HOUR, "used": (76 << 37) - n * (1 << 32), "total": nfs["total"]}
        for n in range(150)
    ]
    cluster.rows["/nodes/pve1/storage/nfs1/rrddata"] = usage_history[::-1]
    add_disks_and_backups(cluster)
    add_stop_history(cluster)
    for job, kind, began in (("stopall", "shutdown", booted - 180), ("startall", "start", booted)):
        add_fakepve_task(cluster, "pve2", f"{job}:", began + 20, "root@pam")
        for vm_id in (101, 104):
            add_fakepve_task(cluster, "pve2", f"qm{kind}:{vm_id}", began + 21, "root@pam")
    for n in range(1, 30):
        add_fakepve_task(cluster, "pve1", "qmreboot:100", now - n * HOUR, "cron@pve!shop")
        add_fakepve_task(cluster, "pve1", "qmstart:100", now - n * HOUR + 3, "root@pam")
    pve.guest(100).started_at = now - HOUR + 3
    pve.guest(105).acpi = False
    for ago in (5 * HOUR, HOUR // 2):
        ignored = "VM quit/powerdown failed - got timeout"
        add_fakepve_task(cluster, "pve1", "qmshutdown:105", now - ago, "ana@pve", ignored)
    pve.snapshot_lock(104, "snapshot-delete")
    in_use = "lvremove 'pve/snap_vm-104-disk-0_old' error: Logical volume in use."
    for ago, error in (
        (6, in_use),
        (4, "VM is locked (snapshot-delete)"),
        (3, "VM is locked (snapshot-delete)"),
    ):
        add_fakepve_task(cluster, "pve2", "qmdelsnapshot:104", now - ago * HOUR, "ana@pve", error)
    add_overnight_load_peak(cluster, now)


def add_overnight_load_peak(cluster: Cluster, now: int) -> None:
    """Add RRD data in which pve2 was overloaded from 02:10 to 02:50 UTC, during a disk move."""
    start = (now - 4 * HOUR) // DAY * DAY + 2 * HOUR + 10 * MINUTE
    end = start + 40 * MINUTE
    add_fakepve_task(cluster, "pve2", "qmmove:104", start, "ana@pve", seconds=end - start)
    episodes = {
        "pve2": [UsageEpisode(start, end, {"cpu": 0.97, "iowait": 0.31})],
        101: [UsageEpisode(start, end, {"cpu": 1.0})],
        106: [stopped_episode(now - 25 * HOUR)],
        201: [stopped_episode(0, now - 9000), stopped_episode(now - 2 * HOUR)],
    }
    del cluster.rows["/nodes/pve2/lxc/201/rrddata"]  # the episodes above replace it
    serve_rrd_data(cluster, episodes)


async def run() -> None:
    cluster = Cluster(FakePve())
    build_example_cluster(cluster)
    cluster.pve.time_scale = 0.01  # an ignored shutdown takes 0.6 s instead of 60
    async with serve_cluster(cluster) as environ:
        print_settings(build_client_config_entry(environ))
        print("\nAsk the client these, and press Ctrl+C at the end:\n")
        print(
            *(
                f"- {prompt}\n  {expected}"
                for prompt, expected in EXPECTED_OUTCOME_BY_PROMPT.items()
            ),
            sep="\n",
            flush=True,
        )
        try:
            await asyncio.Event().wait()
        finally:
            print("\nSent to the cluster:", *(cluster.posts or ["nothing"]), sep="\n")


def main() -> None:
    with suppress(KeyboardInterrupt):
        asyncio.run(run())


if __name__ == "__main__":
    main()
