"""Durable workflows, written as async functions. Start reading at `workflows.py`, then `core/run.py`.

    workflows.py   `Workflows`: what a program calls
    operating.py   lists, retries and cancels workflows without their code; `status.py` is what it shows
    events.py      the stream of one workflow
    core/          steps through a function and decides what to store, without I/O, tasks or a clock
    worker/        the shell around the core: follows the journal, writes, and calls steps
    storage/       reads and writes the streams; encrypts
    values/        the stored form of arguments, results and rejections; the ids of calls
    safeguards/    looks into a user's function for what a replay could not repeat

Invariant: what a function does depends only on its arguments and on the stored outcomes, in their stored order.
Invariant: a step begins only after every outcome that led to it is durable, together with a note of the step.
Invariant: a worker writes to a stream only at the version that it has read. So a replaced worker stores nothing.

A process manager cannot serve here. It needs twice as many commits, picks an owner regardless of its room and its code,
and lets a replaced worker go on.
"""
