"""The facts about the cluster and its past, as data."""
