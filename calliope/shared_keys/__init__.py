"""The keys of personal data in replicated streams: how replicas pass them on, and destroy them everywhere.

Start at `events.py`, which describes the protocol. `ledger.py` folds these events, `stream.py` reads and writes them,
and `envelopes.py` encrypts keys for one replica. `shared_keys.py` keeps the key store in step with the ledger, with
`erasing.py` for the keys that must go. `writing.py` finds or makes the keys for new events.
"""
