"""Computes the order of a sequence from the rules, as a tree that is built from the operations and then traversed.

It shares only the form of the arguments (`crdts.sequences.runs.arguments`) with the real implementation. The order
depends only on the known operations, which is why every replica finds the same one.
"""

from crdts.testing import History

ROOT = None


def elements(history: History):
    """Returns the visible elements of a sequence, or of the one at the key "k" of a map."""
    return walk(*tree(history))


def tree(history):
    children, contents, deleted = {}, {}, set()
    for issued in history:
        offset = 0
        for action, argument in actions(issued.operation):
            if action == "insert":
                insert(children, contents, issued.operation, argument)
                offset += len(argument[0])
            elif action == "delete":
                deleted.update(named(issued.operation, argument))
            else:
                deleted.update(each for each in contents if issued.operation.saw(*each[:2]))
    return children, contents, deleted


def actions(operation):
    if operation.type_name != "ORMap":
        return [(operation.action, operation.argument)]
    return operation.argument[2] if operation.action == "update" else [("clear", None)]


def insert(children, contents, operation, argument):
    content, side, *parent = argument
    clock = sum(operation.version.values())
    hung_on = identity(operation, *parent) if parent else ROOT
    is_right = bool(side & 1)
    for offset, item in enumerate(content, start=side // 2):
        element = (operation.replica_id, operation.counter, offset)
        contents[element] = item
        children.setdefault((hung_on, is_right), []).append((clock, element))
        hung_on, is_right = element, True


def identity(operation, counter, offset=0, replica_id=None):
    return (replica_id or operation.replica_id, counter, offset)


def named(operation, argument):
    for plain in argument:
        replica_id = plain[-1] if isinstance(plain[-1], str) else operation.replica_id
        numbers = [each for each in plain if not isinstance(each, str)]
        if len(numbers) == 2:
            yield from ((replica_id, numbers[0] + step, 0) for step in range(numbers[1]))
        else:
            yield from ((replica_id, numbers[0], numbers[1] + step) for step in range(numbers[2]))


def walk(children, contents, deleted):
    """Return the left children, the newest last; then the element; then the right children, the newest first."""
    found, open_ends = [], [(ROOT, False)]
    while open_ends:
        element, is_open = open_ends.pop()
        if is_open:
            if element is not ROOT and element not in deleted:
                found.append(contents[element])
            continue
        left = sorted(children.get((element, False), []))
        right = sorted(children.get((element, True), []), reverse=True)
        open_ends.extend((each, False) for _, each in reversed(right))
        open_ends.append((element, True))
        open_ends.extend((each, False) for _, each in reversed(left))
    return found
