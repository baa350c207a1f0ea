"""`routed` takes classes and unions of classes."""

from typing import Annotated, Literal

import pytest

from calliope.domain import routed


class Reserve: ...


class Release: ...


class ReleaseAll(Release): ...


class Count: ...


type StockCommand = Reserve | Release | Count


def stock(stream_id, command, *, command_id):
    return "stock"


def audit(stream_id, command, *, command_id):
    return "audit"


@pytest.mark.parametrize(
    "routes",
    [
        {StockCommand: stock, Count: audit},
        {Count: audit, Reserve | Release | Count: stock},
        {Annotated[Reserve | Release, "stock"]: stock, object: audit},
        {StockCommand: stock, Count | Reserve: audit, Reserve: stock, Count: audit},
        {Reserve | Release: stock, Release | ReleaseAll: stock, Count: audit},
    ],
)
def test_each_member_reaches_the_route_of_its_union_unless_it_has_its_own(routes):
    deliver = routed(routes)
    reached = [deliver("item", each(), command_id="1") for each in (Reserve, Release, ReleaseAll, Count)]
    assert reached == ["stock", "stock", "stock", "audit"]


def test_unions_that_give_a_class_two_routes_are_refused():
    with pytest.raises(TypeError, match="Release has two routes"):
        routed({Reserve | Release: stock, Release | Count: audit})


@pytest.mark.parametrize("key", ["Reserve", (Reserve, Release), Reserve(), Reserve | Literal["count"]])
def test_a_key_that_is_no_class_is_refused(key):
    with pytest.raises(TypeError, match="needs a class of commands"):
        routed({key: stock})
