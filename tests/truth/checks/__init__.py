"""Compare an answer with the history. Each check yields the faults that it finds."""
