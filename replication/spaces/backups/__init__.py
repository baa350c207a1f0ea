"""Backups, restores and moves of spaces. A move is a backup of one paused space, and its restore on another hub.

`manifest`: the format     `saving`: hub ──► folder     `placing`: folder ──► hub     `rows`: their part in the registry
`copies`: those that erasures do not reach     `erasures`, `departed`, `lost_keys`: what a restore must not lose
`sources`: which saved parts a restore takes     `salvaging`: damaged hub and backup ──► new hub

Start reading at `manifest.py`, then `saving.py` and `placing.py`.
"""
