"""What a workflow stores of a program's values (`stored.py`, `rejections.py`), and how it names calls (`call_ids.py`).

Start reading at `signatures.py`, which finds the declared types. `likeness.py` has what an id leaves out, and
`persons.py` checks personal fields.
"""
