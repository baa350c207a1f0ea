"""Keeps PyInstaller from following the lazy imports of frameworks, which run only in a program that uses them.

PyInstaller still bundles a framework that the program imports itself.
"""

excludedimports = ["django", "gevent"]
