"""Commits batches of requests. Start at `writer.py`: `PostgresWriter._written` chooses the way of each batch.

A batch takes the first way that fits it. If "at once" writes nothing, the next one that fits follows. If the server
declines an offer or a relative batch, the usual way follows.

    way        for                       round trips      after a lost connection
    ---------  ------------------------  ---------------  ------------------------------------------------------------
    at once    events for known          one              as in the usual way. The statement may still be on its way,
               streams, while no other                    so a "no" also moves the journal's end (`FENCE`), and the
               process writes                             statement then writes nothing
    offer      small batches of events,  one; two to      *settle*: read the writer's row. Unless it has the offer's
               with group commit, while  settle           number, give it the next one, which makes the offer void
               other processes write                      wherever it is. Any other error needs this too
    relative   small batches of events   one              as in the usual way. A "no" also gives the writer's row the
                                                          next number (`VOID`), and a "yes" reads the batch's places
    usual way  every batch               two: lock and    wait for the journal's lock, and so for the lost session.
                                         read; write and  Then the number in the writer's row says whether the batch
                                         commit           was committed

The files are `at_once.py`, `group_commit/protocol.py`, `relative.py` and `transactions.py`. In each way, a batch that
was not committed is sent again, and its callers get an unknown outcome only if the server cannot be asked within
`timeout`.

Offsets and renewals alone take none of these ways, and are simply repeated (`offsets.py`). `lock.py` has the wait for
the journal's lock, which all ways share.
"""
