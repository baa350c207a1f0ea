"""Reads (`reading.py`) and writes (`writing.py`) the streams of workflows. It needs neither their code nor a worker.

`forks.py` decides which events of a replicated stream count, and `keys.py` encrypts values.
"""
