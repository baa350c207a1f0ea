"""A hub beside a minimal durable server and pycrdt-websocket, pinned to one core and not: `python -m benchmarks.hubs`.

`phases.py` has the workloads of all servers, `transfers.py` the files and the snapshot of a hub, `costs.py` what both
measure, and `tables.py` the output. `benchmarks/README.md` has the method.
"""
