"""What happened to nodes and machines: boots, lifetimes of IDs, runs and stops.

Each of these facts is derived only here. Rules, rows, the timeline and usage read them.
"""
