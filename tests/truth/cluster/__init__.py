"""Generate the true history of a cluster."""
