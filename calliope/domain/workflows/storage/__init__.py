"""Reads (`reading.py`) and writes (`writing.py`) the streams of workflows. It needs neither their code nor a worker.

Start reading at `reading.py`. `forks.py` decides which events of a replicated stream count; `keys.py` encrypts values.
"""
