"""Finds out what the functions of a program name, without their source and without calling them.

Start reading at `reader.py`, the only module that reads their bytecode and their variables.
"""
