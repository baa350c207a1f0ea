"""Aggregates: turn commands into the events of one stream.

Start reading at `decider.py` (what a user writes) and `repository.py` (what runs it). `plain.py` is an aggregate of one
journal. `replicated.py` is one that several replicas change concurrently, in the order that `history.py` computes;
`resuming.py` has its snapshots.
"""
