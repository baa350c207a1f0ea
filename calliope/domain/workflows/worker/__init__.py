"""The shell around the core. Start reading at `worker.py`, which chooses the workflows that this process runs.

`loaded.py` carries out the plans for one of them. `steps.py` calls its steps, and `children.py` starts its children.
`watching.py` keeps the board up to date, and `parts.py` has what all of them share.
"""
