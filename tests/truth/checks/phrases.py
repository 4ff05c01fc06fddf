"""The product's wording, as far as the checks depend on it. All other files read structure."""

import re

from tests.truth.cluster.history import Verb

_NODES = r"(?P<nodes>pve\d(?:(?:,| and|, and) pve\d)*)"
_ON_NODES = rf"(?: .*?on {_NODES})?"
_OUTAGE = {Verb.POWER_LOSS, Verb.NODE_SHUTDOWN}
_WITHOUT_TASK = {Verb.EXIT, Verb.DOWN_WITH_NODE, Verb.STOP_FOR_BACKUP}
_NO_SHUTDOWN = r"\b(?:booted|went \w+).* without a (?:prior )?shutdown"
_TO = r"(?:(?:failed|began|asked HA) to )"

# What a clause says has happened: one of these verbs, to its guests or to the nodes in the phrase.
# The first phrases win: the text that one matches is not read again. An empty set claims nothing.
GUEST_PHRASES: dict[str, set[Verb]] = {
    r"does not record.*|set to start at boot|not started since.*|still starting": set(),
    r"of \d+ machines? \w+ backed up": set(),
    r"asked to shut down.* found (?:it|them) stopped": {Verb.NEEDLESS_SHUTDOWN},
    r"asked to reboot.* found (?:it|them) stopped": {Verb.NEEDLESS_REBOOT},
    r"HA recovered": {Verb.HA_RECOVERY},
    r"HA restarted.*": {Verb.HA_RESTART},
    r"restarted without.*": {Verb.REBOOT_INSIDE},
    r"(?:down|stopped) with (?:the |its |their )?(?:node|pve\d)": {Verb.DOWN_WITH_NODE},
    r"backup .*(?:stopped|shut the guest down)|stopped by a backup": {Verb.STOP_FOR_BACKUP},
    r"shut (?:itself|themselves) down|(?:shut ?down )?from inside": {Verb.EXIT},
    r"no stop task|without a (?:Proxmox |stop )?task": _WITHOUT_TASK,
    rf"\bcreated|{_TO}create|creation of": {Verb.CREATE},
    rf"destroyed (?=VM|CT|\d+ machines)|{_TO}destroy": {Verb.DESTROY},
    rf"\bstarted|{_TO}start|[Ss]tart of": {Verb.START},
    rf"force-stopped|forced off|{_TO}force-stop": {Verb.FORCE_STOP},
    r"stopped through HA|asked HA to stop": {Verb.SHUTDOWN, Verb.FORCE_STOP},
    rf"{_TO}?shut down|Shutdown of": {Verb.SHUTDOWN, Verb.NEEDLESS_SHUTDOWN, Verb.STOP_FOR_BACKUP},
    rf"rebooted|{_TO}reboot|after a reboot": {Verb.REBOOT},
    rf"migrated|{_TO}migrate|after a migration|Migration of": {Verb.MIGRATE},
    r"began to back up": {Verb.UNFINISHED_BACKUP, Verb.BACKUP},
    rf"(?<!not )backed up|{_TO}back up|Backup of": {Verb.BACKUP},
    r"(?i:osd removal) of": {Verb.OSD_REMOVAL},
}
NODE_PHRASES: dict[str, set[Verb]] = {
    rf"losing node {_NODES}": _OUTAGE,
    rf"{_NODES}?\W*(?:{_NO_SHUTDOWN}|crashed|lost (?:its )?power)": {Verb.POWER_LOSS},
    rf"{_NODES} (?:rebooted|shut down|is offline after a shutdown)": {Verb.NODE_SHUTDOWN},
    rf"{_NODES} (?:was|were|is|are|went) (?:off|offline|down)\b": _OUTAGE,
    rf"{_NODES} booted": {Verb.BOOT},
    rf"(?:ran|began) (?:a|\d+) bulk starts?{_ON_NODES}": {Verb.BULK_START},
    rf"(?:ran|began) (?:a|\d+) bulk shutdowns?{_ON_NODES}": {Verb.BULK_SHUTDOWN},
    rf"Backup(?= failed){_ON_NODES}": {Verb.BACKUP_TASK},
    rf"[Bb]ackup (?:job|task)s?(?= .*(?:succeeded|failed(?! to))){_ON_NODES}": {Verb.BACKUP_TASK},
    rf"[Bb]ackup (?:job|task)s?(?= .*began){_ON_NODES}": {Verb.UNFINISHED_BACKUP},
    rf"OSD{_ON_NODES}": {Verb.OSD_REMOVAL},
}

GUEST = re.compile(r"\b(?P<noun>VM|CT|machine) (?P<id>\d{3})(?: \((?P<name>[a-z]+-\d\d)\))?")
UNNAMED_GUESTS = re.compile(r"\d+ machines")
NODE = re.compile(r"pve\d")
USER = re.compile(r"\w+@p(?:am|ve)(?:!\w+)?")
QUOTE = re.compile(r'"[^"]*"')
CLAUSE_END = re.compile(r"; |\.(?: |$)")
TIME = re.compile(
    r"(?:(?P<day>[Tt]oday|[MTWFS][a-z]{2}|\d{4}-\d\d-\d\d) (?:at )?(?:about )?)?"
    r"(?P<hour>\d\d):(?P<minute>\d\d)"
)
RANGE_JOINER = re.compile(r" (?:to|and) ")
COUNT = re.compile(r"(?P<count>\d+)(?: to \d+)? times|twice")
TOTAL = re.compile(r"in total")
FAILED = re.compile(r"\bfailed")
ESTIMATE = re.compile(r"\b[Aa]bout")
MARGIN = re.compile(r"give or take (?:(\d+) days? ?)?(?:(\d+) h ?)?(?:(\d+) min)?")
HEDGE = re.compile(r"\b(?:may|might|probably|possibly|perhaps|either|unless|unknown|not known)\b")
MISSING_DATA = re.compile(
    r"[Nn]ot (?:checked|counted|explained)|[Uu]nexplained|incomplete|complete only|[Tt]oo little|"
    r"no response|not be (?:read|checked)|unavailable|timed out|offline|unknown|not known|missing|"
    r"No machine has data"
)
OMITTED_EVENTS = re.compile(r"Not listed")
OMITTED_DISRUPTIONS = re.compile(r"Not listed.*(?:failed|disruptive)")
NO_EVENTS = re.compile(r"No events")
NEVER_RAN = re.compile(r"never (?:run|ran)")

BACKUP_TALLY = re.compile(r"(?P<good>\d+) of (?P<all>\d+) (?:backups )?succeeded")
BACKUP = re.compile(r"[Bb]ackup")
NO_BACKUP_ON_RECORD = re.compile(r"No backup of .* on record")
NO_KNOWN_BACKUP = re.compile(r"no known backup|No good backup")
LAST_GOOD_BACKUP = re.compile(r"Last (?P<known>known )?good backup[^:]*: [^(]*")
MISSED_BACKUP = re.compile(r"missed the backup[^.]*")

STOPPED_THROUGHOUT = re.compile(r"Stopped throughout: [^.]*")
IDLE_THROUGHOUT = re.compile(r"Idle throughout(?P<until> \(data until [^)]*\))?: [^.]*")
RUNNING_SHARE = re.compile(r"ran (?P<percent>\d+)% of the time|stopped the whole time")
HEAVIEST_CPU = re.compile(r"Heaviest CPU use: .*")
CPU_PEAK = re.compile(
    r"(?P<node>pve\d): CPU (?P<percent>\d+)%[^.]*? (?:from|between) (?P<times>[^(.]*)"
)
BUSIEST = re.compile(rf"{GUEST.pattern}(?P<remark>[^;.]*?), (?P<cores>\d+\.\d) cores")
DESTROYED_SINCE = re.compile(r"destroyed since: [^.]*")
NOT_COUNTED = re.compile(r"Not counted: [^.]*")
NO_PEAK = re.compile(r"no peak above (?P<percent>\d+)% CPU")
NO_TASK_RAN = re.compile(r"No task was running")
MACHINE_COUNT = re.compile(r"(?P<count>\d+) (?P<status>running|stopped)")
