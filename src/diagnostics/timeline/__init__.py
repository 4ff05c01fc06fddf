"""The timeline: what happened in a period, one line per event, and who asked for it.

`build` runs these steps:

1. `sources` and `subtasks` create an `Entry` for each thing that happened, and `relevance` selects
   the entries that belong to the `scope`.
2. `logs` adds the details from a limited number of task logs. `backup_steps` then corrects the
   subtasks of backups.
3. `merging` puts entries with an equal `Action` on one `Line`, by the patterns in `series`, and
   limits the number of lines.
4. `completeness` and `backup_runs` mark what each line may lack.
5. `sentences` writes each line, with a module for tasks, for backups and for nodes. These share
   `phrases` and the machines' `names`.
6. `notes` says what the timeline leaves out.

To state a fact of all of a line's entries, add it to their kind of action, or compute it over all
of them. The first entry does not speak for the others.
"""
