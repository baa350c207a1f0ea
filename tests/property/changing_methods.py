"""Each changing method of each CRDT, with arguments that mean the same on replicas that have seen different things.

An entry takes the value and two random letters, and returns the arguments. A position is that of the first letter.
"""

import crdts
from crdts import Crdt
from tests.helpers.labels import Labels

_EXPORTED = [getattr(crdts, name) for name in crdts.__all__]
TYPES = [each for each in _EXPORTED if isinstance(each, type) and issubclass(each, Crdt) and each is not Crdt]
TYPES.append(Labels)


def atoms(value, path=()) -> set[tuple]:
    """Return what a plain value contains, without positions."""
    if isinstance(value, dict):
        return {atom for key, inner in value.items() for atom in {(*path, key)} | atoms(inner, (*path, key))}
    if isinstance(value, list | tuple | set | frozenset) or (isinstance(value, str) and len(value) > 1):
        return {atom for inner in value for atom in atoms(inner, path)}
    return {(*path, value)} if value else set()


def _place(value, letter: str) -> int:
    return list(value.value).index(letter)


def _item(items, letter: str) -> int:
    return [letter in labels for labels in items.value].index(True)


def _new(value, letter: str) -> str:
    if letter in {atom[-1] for atom in atoms(value.value)}:
        raise ValueError(f"a second {letter} would make its position ambiguous")
    return letter


def _stick(label: str):
    return lambda labels: labels.stick(label)


def _for(names: str, arguments) -> dict:
    return dict.fromkeys(names.split(), arguments)


ADDING = {
    **_for("increment decrement enable", lambda *_: ()),
    **_for("add stick assign", lambda _, x, _y: (x,)),
    "update": lambda _, x, y: ([x, y],),
}
TAKING = {
    **_for("clear pop popitem disable peel_all", lambda *_: ()),
    **_for("remove discard peel", lambda _, x, _y: (x,)),
    **_for("difference_update intersection_update symmetric_difference_update", lambda _, x, y: ([x, y],)),
    **_for("__isub__ __iand__", lambda _, x, y: ([x, y],)),
}
_OF_MAPS = {"pop": lambda _, x, _y: (x, None)}
_OF_TEXTS = {
    "insert": lambda text, x, _: (0, _new(text, x)),
    "delete": lambda text, x, _: (str(text).index(x),),
    "set": lambda _, x, y: (x + y,),
}
_OWN = {
    "BoundedCounter": {"transfer": lambda *_: (1, "third"), "take_over": lambda *_: ("third",)},
    "LWWMap": _OF_MAPS | _for("assign setdefault", lambda _, x, y: (x, y)) | {"update": lambda _, x, y: ({x: y},)},
    "ORMap": _OF_MAPS | {"update": lambda _, x, y: (x, Labels, _stick(y))},
    "Json": {"set": lambda _, x, y: ({x: y},)},
    "Text": _OF_TEXTS,
    "RichText": {
        **_OF_TEXTS,
        "mark": lambda _, x, _y: (0, 1, x),
        "apply_delta": lambda text, x, _: ([{"insert": _new(text, x)}],),
    },
    "RGA": {
        "append": lambda items, x, _: (_new(items, x),),
        "extend": lambda items, x, _: ([_new(items, x)],),
        "insert": lambda items, x, _: (0, _new(items, x)),
        "move": lambda items, x, _: (_place(items, x), 0),
        **_for("delete pop", lambda items, x, _: (_place(items, x),)),
    },
    "ORList": {
        "append": lambda items, x, _: (Labels, _stick(_new(items, x))),
        "insert": lambda items, x, _: (0, Labels, _stick(_new(items, x))),
        "update": lambda items, x, _: (_item(items, x), Labels, _stick("z")),
        "move": lambda items, x, _: (_item(items, x), 0),
        "remove": lambda items, x, _: (items[_item(items, x)],),
        **_for("delete pop", lambda items, x, _: (_item(items, x),)),
    },
    "Tree": {
        **_for("add move", lambda tree, x, y: (x, y if y in tree else None)),
        "update": lambda _, x, _y: (x, Labels, _stick("z")),
        "delete": lambda _, x, _y: (x,),
    },
}
_READING = _for(
    "by_type part get items keys values writes rights count index cursor index_of attributes_at delta_since children "
    "descendants parent difference intersection union symmetric_difference isdisjoint issubset issuperset",
    None,
)

NEVER_TAKING = {*ADDING, "append", "extend", "insert", "move", "mark", "setdefault", "transfer", "apply_delta"}


def methods_of(crdt_type: type[Crdt]) -> dict:
    """Return the changing methods of a type. A new method raises KeyError until it is listed above."""
    listed = ADDING | TAKING | _OWN.get(crdt_type.__name__, {})
    public = [name for name in dir(crdt_type) if name[0] != "_" or name in listed]
    names = [name for name in public if name not in _READING and (name == "clear" or not hasattr(Crdt, name))]
    return {name: listed[name] for name in names if callable(getattr(crdt_type, name))}
