"""The fetchers of list_machines, one module per subject.

Each takes the `Selection`, and returns `Details`: fields for the machines' rows, lines for the
answer's sections, and the findings that concern only lists. Most run in parallel, and
`runner` has the order of the others.
"""
