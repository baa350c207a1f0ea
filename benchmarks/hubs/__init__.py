"""A hub beside its last release, a minimal durable server and pycrdt-websocket: `python -m benchmarks.hubs`.

`side_by_side.py` has the usual work, `phases.py` restarts and a kill, `transfers.py` the files and the snapshot of a
hub, `costs.py` what these two measure, and `tables.py` the output. `benchmarks/README.md` has the method.
"""
