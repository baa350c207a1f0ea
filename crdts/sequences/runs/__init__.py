"""Sequences as runs of neighbouring items on a balanced tree, which `RGA` and `Text` share.

Start with `run.py` and `sequence.py`; `tree.py` finds a run by its position.
"""
