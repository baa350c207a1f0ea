"""Settings for a prepared statement that looks up rows while it holds the journal's lock.

Such a statement keeps its plan while the tables grow, so that plan must use indexes even while they are tiny. The table
`journal` has no index to use, and gets such a high cost then that the server would compile the statement.
"""

_SETTINGS = {"enable_seqscan": "off", "enable_sort": "off", "jit": "off", "plan_cache_mode": "force_generic_plan"}

USE_INDEXES = "SELECT " + ", ".join([f"set_config('{name}', '{value}', true)" for name, value in _SETTINGS.items()])
"""Makes the settings for the later statements of its transaction."""
