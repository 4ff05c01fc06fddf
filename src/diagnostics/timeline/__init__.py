"""The timeline: what happened in a period, one line per event, and who asked for it."""
