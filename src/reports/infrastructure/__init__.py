"""The overview, which is the answer of list_infrastructure, and the nodes' past usage in it."""
