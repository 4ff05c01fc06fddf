"""Text about quorum that findings, errors and the advice on a reboot share."""

from ...transport.reader import ClusterReader

FORCED_QUORUM_WARNING = (
    "Forcing quorum with pvecm expected 1 is safe only if the other nodes are powered off. "
    "Otherwise a guest can run twice and corrupt its shared disks."
)


def explain_two_vote_exceptions(reader: ClusterReader) -> str:
    """Name the set-ups in which one of two nodes keeps quorum. The API shows neither of them."""
    node = reader.fetch_serving_node() or "the serving node"
    return (
        f"unless two_node is set or the cluster has a QDevice that {node} does not run, which "
        "pvecm status shows"
    )
