"""Three looks into a user's function, each for something that a replay could not repeat or must not interrupt.

Start reading at `unstable_calls.py`, which refuses the clock and chance, also in `default_factories.py`.
`foreign_waits.py` refuses the event loop, and `clean_up.py` finds `finally` blocks. Each relies on a detail of Python.
If that changes, `tests/unit/domain/workflows/test_safeguards.py` fails.
"""
