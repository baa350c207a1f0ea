"""CRDT keys: their states, their operations in the log, reads and writes at a quorum.

Begin with `replicator.py` (what users call) and `machinery.py` (which builds its parts), then
`key_space.py` (the keys of one journal).
"""
