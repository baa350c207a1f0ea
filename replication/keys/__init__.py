"""CRDT keys: their states, their operations in the log, reads and writes at a quorum.

Read `docs/internals/the-path-of-one-update.md` first. It follows one call through this folder, and explains the terms,
such as the promised and the shown state of a key.

Then begin with `replicator.py` (what users call) and `machinery.py` (which builds its parts), and go on to
`write_path.py` (the phases of a write) and `key_space.py` (the keys of one journal).
"""
