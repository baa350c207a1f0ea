"""The objects of mapped classes in a `SqlView`: how they are loaded, and how each change is stored or refused.

Start reading at `objects.py`, which has the objects of one call of a handler. `guards.py` notices their changes.
"""
