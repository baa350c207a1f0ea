"""What callers and operators need of a running node. Begin with `running_node.py`, which uses the other files."""
