"""The tables of a view: `definitions.py` creates them, `offsets.py` and `claims.py` record who fills them.

Start reading at `definitions.py`.
"""
