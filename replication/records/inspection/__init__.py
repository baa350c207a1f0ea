"""What commands and the web page show of a journal's keys and records, without a node and without their classes.

Start reading at `journal_keys.py`.
"""
