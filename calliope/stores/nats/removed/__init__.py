"""Notes on removed events: `gaps.py` by message, `starts.py` by stream. `../remover.py` writes them.

Start reading at `gaps.py`.
"""
