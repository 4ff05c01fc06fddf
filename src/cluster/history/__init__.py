"""What happened to nodes and machines: boots, lifetimes of IDs, runs and stops.

Each of these facts is derived only here. Rules, rows, the timeline and usage read them.

- `boots`, `outages`: when a node booted, and when it shut down, went down or only lost its metrics.
- `lifetimes`: which machine had an ID at a time, which tasks and backups are its own, and which
  tasks are steps of a migration or carry out an HA request.
- `locations`, `migrations`: which node a machine was on, and whether a migration has moved it.
- `clones`, `migrated_copies`: whether a machine is a new clone, or what a remote migration left.
- `runs`: from when to when a machine ran on which node, and which task started or ended each run.
- `stops`, `stop_times`: why a run ended and, if no task says so, between which two times.
- `idle_stops`: whether a stop found its machine stopped, or the machine may have run until then.
- `initiators`: whether a shutdown was somebody's request, or a step of a backup or of a node.
- `running_tasks`: whether a task that is still running explains why a machine is off.
- `pauses`: when a VM may have been paused or frozen.
- `stretches`: when RRD data shows a node or machine as running, stopped or not measured.
- `ha`, `failovers`: which starts were HA's own restarts and recoveries, and which node it had lost.

The other steps of an action, such as the starts in a bulk start, are grouped only for display, in
`timeline/subtasks`.

The reader stays lazy: a fact is derived on first use, and `once_per_call` keeps it in the call's
`TaskHistory`. Runs are derived only back to the call's `horizon`.

`TaskHistory.find_start_of_record` says from when no task can be missing. A run ends with
`Ending.UNKNOWN` if one may be, and a time without a task is a `StopWindow`, not a moment.

Known limits, and what the answers say instead:

- RRD data has a gap for all nodes while the node that we connect to is off. The window of a stop
  next to that gap includes the gap. If a node's metrics end there, a note mentions the gap.
- RRD rows get coarser with age. They can hide a short stop or run, and a stop's window is up to two
  rows.
- The row in which a machine was created or migrated is ignored, so its usage can be understated.
- A node's shutdown and a bulk shutdown by root are the same task. Only later tasks, RRD data or a
  boot soon afterwards can tell them apart. Otherwise the answer reports the bulk shutdown.
- Where tasks are missing, the reuse of an ID is invisible, and the backup of a stopped VM looks
  like a run. The timeline and the peaks then warn of reused IDs. A stop time is "unconfirmed". If
  a VM may have run since for less than six hours, its row has no time, and a finding says "or
  later".
"""
