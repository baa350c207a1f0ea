"""Commits batches of requests. Start at `writer.py`: `PostgresWriter._written` chooses the way of each batch.

A batch takes the first of three ways that fits it. If that way writes nothing, the next one follows.

    way        for                       round trips      after a lost connection
    ---------  ------------------------  ---------------  ------------------------------------------------------------
    at once    events, if no other       one              as in the usual way. The statement may still be on its way,
               process has written                        so a "no" also moves the journal's end (`FENCE`), and the
               since the last batch                       statement then writes nothing
    offer      small batches of events,  one; two to      *settle*: read the writer's row. Unless it has the offer's
               with group commit, while  settle           number, give it the next one, which makes the offer void
               other processes write                      wherever it is. Any other error needs this too
    usual way  every batch               two: lock and    wait for the journal's lock, and so for the lost session.
                                         read; write and  Then the number in the writer's row says whether the batch
                                         commit           was committed

The files are `at_once.py`, `group_commit/protocol.py` and `transactions.py`. In each way, a batch that was not
committed is sent again, and its callers get an unknown outcome only if the server cannot be asked within `timeout`.

Offsets and renewals alone take none of these ways, and are simply repeated (`offsets.py`). `lock.py` has the wait for
the journal's lock, which all three ways share.
"""
