"""Checks, before an event is written, that its values will be the same when they are read.

Start with `accepting.py`. `proofs.py` accepts a value only by looking at its types, which is fast and enough for most
events. For all other values the payload is decoded: `sameness.py` compares the result, and `changes.py` finds what
differs. `offsets.py` stores times that are not in UTC. `losses.py` has the stricter rules for the states of aggregates.
"""
