"""Group commit across processes, for a journal with `group_commit=yes` in its URL.

definitions.py  the table and the routines in the server
installing.py   adds them, and finds out whether a session can use them
offer.py        a batch in the form in which the server can write it
protocol.py     how a writer makes an offer and learns its outcome; the invariants
"""
