"""Finds out what the functions of a program name, without their source and without calling them.

Start reading at `reader.py`. `bytecode.py` looks into a function, and `contents.py` serves the digests of functions.
"""
