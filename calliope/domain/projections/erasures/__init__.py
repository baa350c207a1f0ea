"""What the journal knows of the erasures of views.

Start reading at `reports.py`, where a projection records which erasures its view reflects.
"""
