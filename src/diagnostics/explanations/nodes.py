"""Text about nodes that findings and errors share."""

# A node whose network card has hung is offline too, and a reset would cut its machines' power.
OFFLINE_NODE_ADVICE = (
    "An offline node may still be running its machines, unless HA has fenced it. Check power, "
    "console and network before any reset."
)
