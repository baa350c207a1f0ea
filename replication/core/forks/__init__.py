"""A fork is never silent: replicas compare the checksums of their entries. Begin with `forks.py`."""
