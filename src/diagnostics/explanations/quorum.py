"""Text about quorum that both the overview and the advice on a reboot use."""

from ...transport.reader import ClusterReader


def explain_two_vote_exceptions(reader: ClusterReader) -> str:
    """Name the set-ups in which one of two nodes keeps quorum. The API shows neither of them."""
    node = reader.fetch_serving_node() or "the serving node"
    return (
        f"unless two_node is set or the cluster has a QDevice that {node} does not run, which "
        "pvecm status shows"
    )
