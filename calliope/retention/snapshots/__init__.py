"""Snapshots of replicated aggregates. They are events of a replicated stream, so they reach every replica.

    record.py     what a snapshot contains; start reading here
    states.py     encodes the state, and encrypts it if the events have personal data
    stream.py     finds the snapshots of a stream, and says what they allow to be archived
    uncovered.py  finds the events that a snapshot leaves out

`calliope/domain/aggregates/resuming.py` saves them, and decides whether one can be used.
"""
