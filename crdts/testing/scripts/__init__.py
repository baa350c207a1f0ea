"""The first half of `check_convergence`: scripts of calls, played as on nodes. Start reading at `search.py`."""
