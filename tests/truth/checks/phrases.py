"""The product's wording, as far as the checks depend on it. All other files read structure.

An answer is split into clauses, without its quotations. READ_ELSEWHERE, NO_CLAIM, NODE_PHRASES and
GUEST_PHRASES are then applied in this order, and the text that one pattern matches is not read
again. If something about the past is left over, the clause is unreadable: add its wording to the
table that fits.
"""

import re

from tests.truth.cluster.history import Verb

_NODES = r"(?P<nodes>pve\d(?:(?:,| and|, and) pve\d)*)"
_ON_NODES = rf"(?: .*?on {_NODES})?"
_OUTAGE = {Verb.POWER_LOSS, Verb.NODE_SHUTDOWN}
_WITHOUT_TASK = {Verb.EXIT, Verb.DOWN_WITH_NODE, Verb.STOP_FOR_BACKUP}
_ANY_STOP = _WITHOUT_TASK | {Verb.SHUTDOWN, Verb.FORCE_STOP}
_TO = r"(?:(?:failed|began|asked|asked HA) to )"
_BACKUP_TASK = r"[Bb]ackup (?:job|task)s?"

# What a clause says has happened: one of these verbs, to the nodes in the phrase or in the clause.
NODE_PHRASES: dict[str, set[Verb]] = {
    rf"after {_NODES} went offline": _OUTAGE,
    r"booted(?=.* without a prior shutdown)": {Verb.BOOT_AFTER_CRASH},
    rf"[Tt]he metrics of {_NODES}(?: ended)?": {Verb.METRICS_END},
    r"the node still ran .* \(it began a task\)": {Verb.TASK_START},
    r"the node still ran .* \(it finished a task\)": {Verb.TASK_END},
    r"^later went offline without a shutdown": {Verb.CRASH, Verb.LOSS_OF_CONTACT},
    rf"{_NODES} (?:was|were) offline at the due time": _OUTAGE | {Verb.DISCONNECTION},
    rf"{_NODES} went offline without a shutdown": {Verb.CRASH, Verb.LOSS_OF_CONTACT},
    rf"{_NODES} went \w+ without a shutdown": {Verb.CRASH},
    rf"{_NODES} (?:rebooted|shut down)": {Verb.NODE_SHUTDOWN},
    rf"{_NODES} is offline after a bulk shutdown": {Verb.BULK_SHUTDOWN},
    r"and later went offline": _OUTAGE | {Verb.LOSS_OF_CONTACT},
    rf"RRD data comes from {_NODES}.* was down": _OUTAGE,
    rf"{_NODES} (?:was|were|went) (?:off|offline|down)\b": _OUTAGE,
    rf"(?:{_NODES} |^|and later )booted": {Verb.BOOT},
    rf"(?:ran|began) (?:a|\d+) bulk starts?{_ON_NODES}": {Verb.BULK_START},
    rf"(?:ran|began) (?:a|\d+) bulk shutdowns?{_ON_NODES}": {Verb.BULK_SHUTDOWN},
    rf"The bulk shutdown(?= failed).* of {_NODES}": {Verb.BULK_SHUTDOWN},
    rf"Backup(?= failed){_ON_NODES}": {Verb.BACKUP_TASK},
    rf"{_BACKUP_TASK} .*ended (?:partly )?with (?:OK|warnings){_ON_NODES}": {Verb.BACKUP_TASK},
    r"ended with job errors": {Verb.BACKUP_TASK},
    rf"{_BACKUP_TASK}(?= .*failed(?! to)){_ON_NODES}": {Verb.BACKUP_TASK},
    rf"the last of these runs began{_ON_NODES}(?:.* and ended)?": {Verb.BACKUP_TASK},
    r"then the task failed|the task failed afterwards": {Verb.BACKUP_TASK},
    rf"A task on {_NODES} failed": {Verb.BACKUP_TASK},  # no other task names a storage that exists
    rf"A backup on {_NODES} has been running": {Verb.UNFINISHED_BACKUP},
    rf"A backup task is still running on {_NODES}": {Verb.UNFINISHED_BACKUP},
    rf"{_BACKUP_TASK}(?= .*began(?! to)){_ON_NODES}": {Verb.UNFINISHED_BACKUP},
    rf"(?:failed to destroy Ceph )?OSD{_ON_NODES}": {Verb.OSD_REMOVAL},
}
# The same for the guests in a clause.
GUEST_PHRASES: dict[str, set[Verb]] = {
    r"asked to shut down.* found (?:it|them) stopped": {Verb.NEEDLESS_SHUTDOWN},
    r"asked to reboot.* found (?:it|them) stopped": {Verb.NEEDLESS_REBOOT},
    r"asked to reboot": {Verb.REBOOT, Verb.NEEDLESS_REBOOT},
    r"killed during a (?:bulk )?shutdown": {Verb.KILL},
    r"HA recovered": {Verb.HA_RECOVERY},
    r"HA restarted.*": {Verb.HA_RESTART},
    r"restarted without.*": {Verb.REBOOT_INSIDE},
    r"Reset or restarted again and again": {Verb.REBOOT, Verb.SHUTDOWN, Verb.FORCE_STOP},
    r"stopped (?:then|when node.*) or just before": {Verb.DOWN_WITH_NODE, Verb.STOP_BEFORE_CRASH},
    r"stopped then or earlier, without a Proxmox task": _WITHOUT_TASK,
    r"and of .* ended": {Verb.METRICS_END},
    r"went down with the node, or while the node reported no metrics": _WITHOUT_TASK,
    r"went down with the node,? or just before it": {
        Verb.DOWN_WITH_NODE,
        Verb.SHUTDOWN_WITH_NODE,
        Verb.STOP_BEFORE_CRASH,
    },
    r"(?:went down|stopped) with (?:the |its |their )?(?:node|pve\d)": {
        Verb.DOWN_WITH_NODE,
        Verb.SHUTDOWN_WITH_NODE,
    },
    r"(?:but|at about the time of) a stop mode backup.*": {Verb.STOP_FOR_BACKUP},
    r"went off during or after a bulk shutdown": {Verb.SHUTDOWN, Verb.DOWN_WITH_NODE},
    r"went off .*after a shutdown.*": {Verb.EXIT},
    r"(?:no stop task|stopped without a Proxmox task).* a shutdown from inside": {Verb.EXIT},
    r"no stop task was found": _WITHOUT_TASK,
    r"stopped without a (?:Proxmox |stop )?task(?: on record)?": _WITHOUT_TASK,
    rf"\bcreated|{_TO}create|creation of": {Verb.CREATE},
    rf"destroyed (?=VM|CT|\d+ machines)|{_TO}destroy": {Verb.DESTROY},
    rf"\bstarted|{_TO}start|[Ss]tart of|last start(?= failed)": {Verb.START},
    rf"force-stopped|forced off|{_TO}force-stop": {Verb.FORCE_STOP},
    r"stopped through HA|asked (?:HA )?to stop": {Verb.SHUTDOWN, Verb.FORCE_STOP},
    rf"{_TO}?shut down|[Ss]hutdown of": {
        Verb.SHUTDOWN,
        Verb.NEEDLESS_SHUTDOWN,
        Verb.STOP_FOR_BACKUP,
    },
    rf"rebooted|{_TO}reboot|(?:left stopped )?after a reboot": {Verb.REBOOT},
    rf"migrated|{_TO}migrate|(?:left stopped )?after a migration|Migration of": {Verb.MIGRATE},
    r"backup task that is working on|It has spent .*": {Verb.UNFINISHED_BACKUP},
    r"began to back up": {Verb.UNFINISHED_BACKUP, Verb.BACKUP},
    rf"(?<!not )backed up|{_TO}back up|Backup of|^(?:VM|CT).* failed": {Verb.BACKUP},
    r"\bstopped": _ANY_STOP,
}
# A clause is about the past if it has such a verb or, unless a phrase was found, such a hint.
PAST_VERB = re.compile(
    r"\b(?!failed|succeeded|need|speed)[A-Za-z]{2,}ed\b|"
    r"\b(?:ran|went|came|took|lost|left|froze|rose|fell|shut|reset|did|never|throughout|whole)\b"
)
PAST_HINT = re.compile(r"\d\d:\d\d|\b(?:was|were|had|been|began|failed|succeeded|ago|on record)\b")
# A guess claims nothing, from its first word on. Nor does a clause that calls something unknown.
HEDGE = re.compile(
    r"\b(?:may|might|probably|possibly|perhaps|either|unless)\b.*|"
    r".*\b(?:(?<!name )unknown|not known)\b.*"
)

GUEST = re.compile(r"\b(?P<noun>VM|CT|machine) (?P<id>\d{3})(?: \((?P<name>[a-z]+-\d\d)\))?")
UNNAMED_GUESTS = re.compile(r"\d+ (?:of the listed )?machines|backed up 1 machine")
LISTED_GUESTS = re.compile(r"(?P<count>\d+) of the listed machines")
COUNTED_BACKUPS = re.compile(r"; backed up (?P<count>\d+) machine")
NODE = re.compile(r"pve\d")
PLACE = re.compile(rf"\b(?:on|from|with node) {_NODES}")
PLACE_OF_FAILURE = re.compile(rf"(?:failed on|from(?= .* to pve.* failed)) {_NODES}")
DESTINATION = re.compile(rf"\bto {_NODES}")
USER = re.compile(r"\w+@p(?:am|ve)(?:!\w+)?")
ACTORS = re.compile(rf"(?:HA or )?{USER.pattern}")
BY_HA = re.compile(r"(?<!through )(?<!asked )\bHA\b")
BY_JOB = re.compile(r"[Bb]ackup job")
ONLY_ERROR = re.compile(r'(?<!last error): "([^"]*)"')
QUOTE = re.compile(r'"[^"]*"')
QUOTED_STATUS = re.compile(r'(?<=ended with )"(job errors)"')  # the only quotation that is read
STATUS = re.compile(r"(?<=ended with )job errors")
CLAUSE_END = re.compile(
    r"; |\.(?: |$)| \| |, and (?=booted|later went offline without)|, but (?=the node still ran)"
)
TIME = re.compile(
    r"(?:(?P<day>[Tt]oday|[MTWFS][a-z]{2}|\d{4}-\d\d-\d\d) (?:at )?(?:about )?)?"
    r"(?P<hour>\d\d):(?P<minute>\d\d)"
)
RANGE_JOINER = re.compile(r" (?:to|and) ")
DURATION = re.compile(r"^(?:\S+ )?\d\d:\d\d to ")
COUNT = re.compile(r"(?P<least>\d+) (?:or more )?times|twice")
BEFORE_OUTAGE = re.compile(r"later went offline|before or when")
OR_EARLIER = re.compile(r"or earlier")
STOP_RANGE = re.compile(r"^some time between")
AT_LEAST = re.compile(r"[Aa]t least|or more")
# What an answer may say only if a response was lost, a node is offline or a list was cut.
QUALIFIER = re.compile(
    r"[Aa]t least|counting|per node|job errors|under the ID of|vzdump\.conf|"
    r"is incomplete|reach back only|could not be checked|About today"
)
NOT_EVERY_TIME = re.compile(r"but not (?:every machine )?every time")
STEPS_OF_NODE = re.compile(
    r"(?:was|were) (?P<verbs>stopped and started again|stopped|started)(?:,|$)"
)
STEPS_OF_BULK_ACTIONS = re.compile(r"(?P<verbs>started|shut down) .* in (?P<count>\d+) bulk")
TOTAL = re.compile(r"in total")
FAILED = re.compile(r"\bfailed")
ESTIMATE = re.compile(r"\b[Aa]bout")
MARGIN = re.compile(r"give or take (?:(\d+) days? ?)?(?:(\d+) h ?)?(?:(\d+) min)?")
MISSING_TASKS = re.compile(
    r"tasks[^:\n]*: (?:no response|offline)|task history|tasks may be missing"
)
UNCERTAIN_IDS = re.compile(r"is incomplete.* an earlier machine with the same ID")
UNCERTAIN_PEAK_IDS = re.compile(r"an ID may have belonged to another machine")
UNCONFIRMED = re.compile(r", unconfirmed\b")
MISSING_LOADS = re.compile(r"Not (?:checked|counted)|Unexplained|No machine has data|incomplete")
OMITTED_EVENTS = re.compile(r"Not listed")
OMITTED_DISRUPTIONS = re.compile(r"Not listed.*(?:failed|disruptive)")
NO_EVENTS = re.compile(r"No events(?: are on record)?|has no events on record")
HIDDEN_TASKS = re.compile(
    r"Consoles, shells and .* daily update of the package lists are not shown"
)
NOT_YET_CREATED = re.compile(rf"{GUEST.pattern} did not exist yet")
STOPPED_GUEST_PROBLEM = re.compile(r"[Ss]et to start at boot|Start of .* failed")
UNCHECKED_ONBOOT = re.compile(r"start at boot of stopped machines")
NO_START = re.compile(r"no successful start is on record")
ONLY_REQUEST = re.compile(r"asked to [\w -]+ the guest")
KILLS = re.compile(
    r"(?:was|were) killed during (?:its shutdown|(?P<minimum>at least )?(?P<count>\d+) shutdowns"
    r"(?: in total)?, the last(?: known one)?) (?:on \S+ )?at \d\d:\d\d"
)
UNCHECKED_KILLS = re.compile(r"whether some shutdowns killed their VMs")

BACKUP = re.compile(r"[Bb]ackup")
UNREAD_BACKUPS = re.compile(r"Not every successful")
UNREAD_LATER_LOGS = re.compile(r"Later ones could not be checked: not all tasks and logs were read")
UNREAD_JOB_LOGS = re.compile(
    r"the logs? w\w+ not read, so it is unknown which machines failed and which were backed up"
)
STOP_MODE_TALLY = re.compile(r"(?P<count>\d+|it) w\w+ stopped [\w ]*\(stop mode\)")
MACHINE_TALLY = re.compile(
    r"(?P<good>\d+) of (?P<all>\d+) machines? (?:in the backup jobs? )?\w+ backed up[^;.]*"
)
SLOWER_BACKUPS = re.compile(
    r"the successful tasks at the times of job .*?have taken about (?P<since>[\w ]+?) since "
    r"(?P<date>[\d-]+), whereas most earlier ones took up to (?P<before>[\w ]+)"
)
FAILED_MACHINES = re.compile(r"(?:^|(?<=[;,] ))(\d+) failed")
# The last backup of these machines may have failed too.
UNKNOWN_MACHINES = re.compile(r"(\d+) (?:on an offline node|with no known result|missed)")
NO_BACKUP_ON_RECORD = re.compile(r"No backup of .* on record[^.]*")
BACKUP_SIZES = re.compile(
    r"[Tt]he latest (?:known )?good backups? of (?:(?P<some>\d+) of the \d+|the (?P<all>\d+)|.*?) "
    r"(?:machines )?to storage .*?wrote (?P<mib>[\d.]+) MiB"
)
NO_KNOWN_BACKUP = re.compile(r"(?<!had )no known backup|[Nn]o good backup.* in the latest logs")
LAST_GOOD_BACKUP = re.compile(r"Last (?P<known>known )?good backup[^:]*: [^(]*")
KNOWN_OLDER_BACKUP = re.compile(r"A backup (?:under the ID )?of .* was made [^.]*")
OLD_BACKUPS = re.compile(
    r"The last known backups? w\w+ made (?P<dates>[^(]*)\([^)]*\)"
    r"(?:, and (?P<others>\d+) of \d+ machines? ha\w+ none (?P<source>[^.]*))?"
)
DATE = re.compile(r"\d{4}-\d\d-\d\d")
JOB_WITHOUT_BACKUPS = re.compile(r"Backup job \S+ was due .* none of its machines has a known[^.]*")
LISTED_RUNS = re.compile(r"(?<=in these runs: ).*")
RUN_SEPARATOR = re.compile(r", (?!pve)")
UNREAD_RUNS = re.compile(rf"Its runs on {_NODES} could not be checked")
MISSED_BACKUP = re.compile(r"The schedule of job \S+ was last due [^.]*")
NO_BACKUP_SINCE = re.compile(r"had no (?P<known>known )?backup on storage (?P<since>[^(]*)[^.]*")
FAILED_RUNS = re.compile(
    r"In the last 7 days, (?:at least )?(?P<failed>\d+)(?: of (?P<total>\d+))? scheduled runs? had "
    r"errors, (?P<last>[^(]*)\([^)]*\)"
)

RUNNING_SHARE = re.compile(
    r"(?P<always>ran the whole)|(?P<never>stopped the whole)|"
    r"ran (?:about (?P<percent>\d+)%|all or nearly all) of the"
)
NOT_RANKED = re.compile(r"Not ranked")
HEAVIEST_CPU = re.compile(r"Heaviest CPU use: .*")
RANKED_CORES = re.compile(rf"{GUEST.pattern}[^;]*? (?:average|steady at) (?P<cores>\d+\.\d) cores")
CPU_PEAK = re.compile(
    r"(?P<node>pve\d): CPU (?P<percent>\d+)%[^.]*? (?:from|between) (?P<times>[^(.]*)"
)
BUSIEST = re.compile(rf"{GUEST.pattern}(?P<remark>[^;.]*?), (?P<cores>\d+\.\d) cores")
NOT_COUNTED = re.compile(r"Not counted: [^.]*")
POSSIBLE_MACHINE = re.compile(r"perhaps \w+ \d+")
NO_PEAK = re.compile(r"no peak above (?P<percent>\d+)% CPU[^.]*")
NO_TASK_RAN = re.compile(r"Apart from any consoles and shells, no task was running")
ONLY_SHORT_TASKS = re.compile(r"Apart from any consoles and shells, only short tasks ran")
RUNNING_TASKS = re.compile(r"Running: [^.]*")
NETWORK_SILENCE = re.compile(
    r"the node was running, but Proxmox counted nothing sent by the node's own network cards: [^;]*"
)
LONGEST_GAP = re.compile(r"longest gap: [^;]*")
GAP_FROM_START = re.compile(r"^the period's start")
GAP_TO_END = re.compile(r"the period's end$")
EARLIER_TIMES = re.compile(r"and (?P<count>\d+) earlier times?")
STORAGE_FIGURES = re.compile(r"Storages peaked at these levels or higher: ")
BACKUP_DURATIONS = re.compile(r"Longest backup task on record: ")
VARIED_FIGURES = re.compile(r"Figures that varied:")
MACHINE_COUNT = re.compile(r"(?P<count>\d+) (?P<status>running|stopped)")

# What the other checks read.
READ_ELSEWHERE = (
    *(STOP_MODE_TALLY, MACHINE_TALLY, FAILED_MACHINES, NO_BACKUP_ON_RECORD, NO_KNOWN_BACKUP),
    *(LAST_GOOD_BACKUP, KNOWN_OLDER_BACKUP, MISSED_BACKUP, NO_START, MACHINE_COUNT, RUNNING_SHARE),
    *(CPU_PEAK, BUSIEST, NO_PEAK, NO_TASK_RAN, ONLY_SHORT_TASKS, RUNNING_TASKS, NO_EVENTS),
    *(NO_BACKUP_SINCE, FAILED_RUNS, JOB_WITHOUT_BACKUPS, NOT_YET_CREATED, NETWORK_SILENCE),
    *(LONGEST_GAP, BACKUP_SIZES, OLD_BACKUPS, NOT_EVERY_TIME, HIDDEN_TASKS, KILLS),
    *(SLOWER_BACKUPS, UNREAD_JOB_LOGS),
    r"Also running then, and destroyed since",
    r"of the listed (?=machines)",
    # The text of fields. The checks read the fields.
    UNCONFIRMED,
    r"^Stopped(?: since|:)|^Last stop on record",
    r"^Start failed|^Last backup: |^\w+(?: by \S+)? running since",
    r"(?:average|peak|steady at) (?:\d|unknown)|(?:rose|fell) from .*|while it ran",
    r"disk I/O and outgoing traffic stayed at zero from .*",
)
# What looks like a claim about the past, but is about the present or about what the answer lacks.
NO_CLAIM = (
    r"^Local time: .*|^This answer covers .*|^Its figures are .*|figures for .*|^Measured: ",
    r"^Not listed: .*|[Nn]ot (?:checked|counted|ranked).*|could not be checked",
    r"is incomplete.*|^Older events and usage",
    r"no load was recorded.*|No task shows who .*|Nodes keep only .*",
    r"does not show who.*|the checks that ran|.*: no response in time$|did not respond|timed out",
    r".*: not requested, because this call had used up its time$",
    UNCHECKED_KILLS,
    r"only \d+ logs were read, which leaves out \d+ shutdowns?",
    r"^Privileged: |^Configured disk size: .*",
    r"^Guests' memory: .*|^HA manages \d+ of these running guests.*|^\d+ running containers? use.*",
    r"^Storage .* the disks of all its guests are configured with .*",
    r"^Stopped guests and templates are counted.*",
    r"Set to start at boot, but still stopped: .*|(?:is|are) stopped$",
    r"^An offline node may still be running its machines, unless HA has fenced it$",
    r"^Check power, console and network before any reset$",
    r"^Forcing quorum with pvecm expected 1 is safe only if the other nodes are powered off$",
    r"^Otherwise a guest can run twice and corrupt its shared disks$",
    r"not requested, because the request could hang$",
    r"its addresses and disk usage are not requested while it is locked$",
    r"[Aa]ffected|(?:en|dis)abled|locked|^stopped$|^QEMU paused.*|its support ended|be restored",
    r"set to start at boot|no successful start since.*|as when a node is shut down|Unexplained",
    r"as after a crash, reset or power failure",
    r"as after (?:a crash, a power failure or )?a lost network$",
    r"^Only the machines.* checked for problems|^list_infrastructure has the rest.*",
    r"^Only Proxmox's own packages were checked.*",
    r"how full the storages were in this period: call list_infrastructure .*",
    r"^A backup task counts only for the line in which it began$|^These varied too.*",
    r"^A backup of a stopped VM counts as running$",
    r"^this is the latest backup",
    r"^More guests or data, a changed job, .* can cause this$|^Compare the logs of a task .*",
    r"^This count is for the whole job, not per machine$",
    r"\d+ (?:missed|not backed up yet)|^Not every .* is listed|No recent backup is known",
    r"No machine with data shows|configured, its process uses",
)
