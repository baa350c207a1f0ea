"""Finds out what the functions of a program name, without their source and without calling them.

Start reading at `reader.py`. Only `bytecode.py` looks into a function; `contents.py` serves the digests of functions.
"""
