"""What the benchmarks share: tables, workloads, and the programs that they start. Start reading at `table.py`."""
