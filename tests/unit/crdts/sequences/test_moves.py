"""Moving elements of a list: never twice, wherever several replicas move them."""

import pytest

from crdts import RGA, MalformedOperationError, Operation, ORMap


def listed(text, replica_id="a"):
    rga = RGA(replica_id)
    for element in text:
        rga.append(element)
    return rga


def shown(rga):
    return "".join(rga.value)


@pytest.mark.parametrize("index", range(4))
@pytest.mark.parametrize("to", range(4))
def test_a_moved_element_is_at_the_new_index(index, to):
    rga, expected = listed("abcd"), list("abcd")
    rga.move(index, to)
    expected.insert(to, expected.pop(index))
    assert rga.value == expected
    assert len(rga) == 4
    assert [rga[place] for place in range(4)] == expected


def test_an_element_that_two_replicas_move_is_there_once():
    one = listed("abcd")
    other = one.copy("b")
    operations = one.move(0, 3), other.move(0, 1)
    assert (shown(one), shown(other)) == ("bcda", "bacd")
    one.apply(operations[1])
    other.apply(Operation.from_bytes(operations[0].to_bytes()))
    assert one == other
    assert shown(one) == shown(other)
    assert sorted(one.value) == list("abcd")
    assert RGA.from_bytes(one.to_bytes(), "c").value == one.value


def test_indexes_do_not_count_hidden_elements():
    one = listed("abcdef")
    other = one.copy("b")
    one.move(0, 5)
    one.move(0, 4)
    other.move(0, 3)
    other.move(1, 2)
    one.merge(other)
    text = shown(one)
    assert sorted(text) == list("abcdef")
    for index in range(7):
        changed = one.copy()
        changed.insert(index, "x")
        assert shown(changed) == text[:index] + "x" + text[index:]
    for index in range(6):
        changed = one.copy()
        changed.delete(index)
        assert shown(changed) == text[:index] + text[index + 1 :], "its hidden places are deleted too"
        changed = one.copy()
        changed.move(index, 0)
        assert shown(changed) == text[index] + text[:index] + text[index + 1 :]


def test_an_element_that_is_moved_and_deleted_at_once_stays():
    one = listed("abc")
    other = one.copy("b")
    one.move(0, 2)
    other.delete(0)
    one.merge(other)
    assert shown(one) == "bca"


def test_tasks_that_move_copies_of_one_list_lose_nothing():
    rga = listed("abcd")
    copy, operations = rga.copy(), []
    copy.listen(operations.append)
    copy.append("e")
    copy.move(4, 0)
    copy.move(1, 2)
    rga.move(0, 3)
    rga.delete(0)
    adopted = rga.adopt(operations)
    assert sorted(rga.value) == list("acde")
    other = RGA("b")
    other.merge(rga)
    assert other == rga
    assert [operation.action for operation in adopted] == ["insert", "move", "move"]


def test_a_list_without_moves_is_stored_as_before():
    rga = listed("ab")
    before = rga.to_bytes()
    assert b"moves" not in before
    rga.move(0, 1)
    assert b"moves" in rga.to_bytes()
    rga.delete(1)
    assert b"moves" not in rga.to_bytes()


def test_indexes_are_checked_before_anything_changes():
    rga = listed("ab")
    for index, to in ((2, 0), (0, 2), (-1, 0)):
        with pytest.raises(IndexError):
            rga.move(index, to)
    with pytest.raises(TypeError):
        rga.move(0, "1")
    assert rga == listed("ab")


@pytest.mark.parametrize(
    "argument",
    [None, [], [[[1, 1]], ["x", 1], [1, 0, 1], 1], [[], [["x"], 1], [1, 0, 1]], [[[1, 1]], [["x", "y"], 1], [1, 0, 1]]],
)
def test_malformed_moves_are_refused(argument):
    rga = listed("ab", "b")
    with pytest.raises(MalformedOperationError):
        rga.apply(Operation("a", 1, rga.version, "RGA", "move", argument))


def test_a_move_of_an_unknown_element_is_an_insertion():
    rga = RGA("b")
    assert rga.apply(Operation("a", 1, rga.version, "RGA", "move", (((7, 1),), (("x",), 1), (9, 0, 1))))
    rga.move(0, 0)
    assert rga.value == ["x"]


def test_lists_in_maps_move_elements_too():
    one = ORMap("a")
    one.update("list", RGA, lambda rga: [rga.append(element) for element in "abc"])
    other = ORMap("b")
    other.merge(one)
    one.update("list", RGA, lambda rga: (rga.move(0, 2), rga.move(0, 1), rga.append("d")))
    other.update("list", RGA, lambda rga: rga.move(0, 1))
    one.merge(other)
    other.merge(one)
    assert one == other
    assert sorted(one["list"]) == list("abcd")
