import pytest

from crdts import BoundedCounter, DWFlag, EWFlag, GCounter, LWWRegister, MVRegister, ORMap, PNCounter

OF_ONE_VALUE = [EWFlag, DWFlag, GCounter, PNCounter, BoundedCounter, LWWRegister, MVRegister]


@pytest.mark.parametrize("crdt_type", OF_ONE_VALUE)
def test_a_crdt_of_one_value_is_neither_true_nor_false(crdt_type):
    with pytest.raises(TypeError, match=rf"{crdt_type.__name__} is neither true nor false: test its `\.value`"):
        bool(crdt_type("a"))


@pytest.mark.parametrize(("crdt_type", "change"), [(EWFlag, EWFlag.enable), (PNCounter, PNCounter.increment)])
def test_a_part_of_a_map_is_neither_true_nor_false(crdt_type, change):
    settings = ORMap("a")
    settings.update("open", crdt_type, change)
    with pytest.raises(TypeError, match=f"{crdt_type.__name__} is neither true nor false"):
        bool(settings.part("open", crdt_type))
