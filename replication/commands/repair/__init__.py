"""`calliope repair`: finds what only one journal has, saves it, and writes it again in another journal.

The *losing* journal is only read. The *kept* journal belongs to any replica of the side that goes on.

    command.py       the options and the output
    repairing.py     the whole repair, and when it refuses to write; start reading here
    branches.py      up to which entry both journals have the same logs
    lost_events.py   replicated events
    lost_keys.py     keys and their expiry times; `carrying.py` makes the new operations
    receipts.py      remembers which changes of a key were written, so that none counts twice
    retries.py       requests that both sides have carried out
    local_parts.py   what never leaves a journal
    findings.py      one item of the result, and the file of all items
"""
