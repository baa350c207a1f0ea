"""Three durable replicas beside three servers of etcd, NATS and Valkey: `python -m benchmarks.quorums`.

`__main__.py` has the workloads, `callers.py` what all systems share, and `processes.py` starts processes. Each system
has a module with its callers and its cluster.
"""
