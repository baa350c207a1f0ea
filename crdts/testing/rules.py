"""The rules that a counterexample names. The page "Rules for your own CRDT" has the same words; a test compares."""

CALL = "A method of your type changes the state only through one `_prepare`, and returns that operation."
ARGUMENT = "A method passes only plain values to `_prepare`: a list arrives as a tuple at other replicas."
ACTIONS = "`_actions` accepts every argument that your methods prepare."
EFFECT = (
    "`_effect` gives the same result in whatever order concurrent operations arrive. "
    "It never raises an error, and reads no clock, no random number and no `replica_id`."
)
UNCHANGED = "`_effect` never changes an argument, also after it has stored it."
VALUE = "`value` depends only on the state: not on the order of a dict, the number of a dot, or an outdated cache."
LENDING = "`value` returns no dict that came in an argument, but a copy: the caller may change it."
RESET = "`_reset` removes everything that the operation has seen, and nothing else."
JOIN = "`_join` gives the state that the operations of both sides would give. `copy()` joins into an empty state."
SHARING = "`_bottom` and `_join` share nothing that can change with another replica."
BYTES = (
    "`_dump` and `_load` restore the whole state, with the same types. They pass dots through the encoder and decoder."
)
FOLD = "`_fold` and `_tidy` drop only what no future operation needs."
SPECIFICATION = "`_effect` and `value` give the value that the specification computes."
TIME = (
    "The time decides only between concurrent operations: `_effect` lets an operation win over those that it has seen."
)
IN_MAP = "`_effect` keeps every call inside an `ORMap`, where all calls of one `update` share one dot."
ADOPTION = (
    "A method puts no dot and no running total into an argument, and `_effect` asks `table.seen` what the writer had "
    "seen. `update(key, value)` renumbers operations, and makes them concurrent to others of the same replica."
)
NEW_LOG = "`_effect` treats each `operation.replica_id` as a separate writer: a restored node writes under a new id."
HASH = "`_effect` and `value` do not depend on `hash()` or on the order of a set, which differ between processes."
