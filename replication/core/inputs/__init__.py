"""What the core does with each kind of input.

Start reading at `reception.py`, which takes a peer's message. `outcomes.py` takes the result of a store call, and
`rounds.py` the passing of time.
"""
