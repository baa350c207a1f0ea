"""After a restart: can a replica continue its own log, or was the journal restored? Begin with `mark.py`."""
