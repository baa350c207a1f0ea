"""The mapped classes of a view: which tables they have, and how a query returns their objects."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from sqlalchemy import Executable, Select, Table, inspect
from sqlalchemy.orm import Mapper, RelationshipProperty, Session, object_mapper, selectin_polymorphic, selectinload
from sqlalchemy.orm.interfaces import ORMOption
from sqlalchemy.schema import sort_tables_and_constraints

from calliope.domain.views.tables.definitions import Definition


def mappers_in(given: Sequence[object]) -> list[Mapper[Any]]:
    """Return the mappers of the classes among a view's arguments, and of their subclasses."""
    return [mapper for each in given if (own := _mapper_of(each)) is not None for mapper in own.self_and_descendants]


def definitions_in(given: Sequence[object]) -> tuple[Definition, ...]:
    """Return a view's arguments with tables in place of classes. A table then follows those to which it refers.

    Raises:
        TypeError: an argument is neither a mapped class, nor a table, nor SQL.
    """
    mappers = mappers_in(given)
    found: list[Definition] = []
    for each in given:
        if isinstance(each, (Table, str)):
            found.append(each)
        elif tables := [table for mapper in mappers_in([each]) for table in _tables_of(mapper, mappers)]:
            found += tables
        else:
            raise TypeError(f"a definition must be a Table or SQL, or a class that is mapped to a table, not {each!r}")
    if not mappers:
        return tuple(found)
    tables = list(dict.fromkeys(each for each in found if isinstance(each, Table)))
    pairs = sort_tables_and_constraints(tables)  # type: ignore[no-untyped-call]
    ordered = [table for table, _ in pairs if table is not None]
    last = max(index for index, each in enumerate(found) if isinstance(each, Table))
    first = min(index for index, each in enumerate(found) if isinstance(each, Table))
    between = [each for each in found[first : last + 1] if isinstance(each, str)]
    return (*found[:first], *ordered, *between, *found[last + 1 :])


def get(session: Session, kind: type[Any], key: Any, *, refresh: bool = False) -> Any:
    """Return the object with a primary key, with its relationships; None if there is none."""
    found = session.get(kind, key, options=_relationships_of(kind), populate_existing=refresh)
    if found is not None:  # a session runs no query for an object that it has, even if parts of it are not loaded
        _complete(found)
    return found


def fetch(session: Session, query: Executable, values: Mapping[str, Any], *, refresh: bool = False) -> Sequence[Any]:
    """Return the objects of a query that selects one class, and otherwise its rows."""
    selected = [each["expr"] for each in query.column_descriptions] if isinstance(query, Select) else []
    classes = [each for each in selected if _is_entity(each)]
    is_plain = not query._with_options  # noqa: SLF001 - SQLAlchemy refuses two options for one relationship
    if is_plain:
        query = query.options(*[option for each in classes for option in _relationships_of(each)])
    result = session.execute(query, values, execution_options={"populate_existing": refresh})
    if getattr(result, "_unique_filter_state", None):  # a joined collection repeats its parent, and nothing else tells
        result = result.unique()
    if not len(selected) == len(classes) == 1:
        return result.all()
    found, queried = result.scalars().all(), inspect(classes[0]).mapper.class_
    for each in found if is_plain else ():
        if each is not None and type(each) is not queried:  # `selectin_polymorphic` misses some subclasses
            _complete(each)
    return found


def _complete(found: object) -> None:
    """Load the columns and relationships that an object lacks, except those that its class wants to be left out."""
    mapper = object_mapper(found)
    columns = [each for each in mapper.column_attrs if not each.deferred]
    for attribute in (*columns, *_lazy_relationships(mapper)):
        getattr(found, attribute.key)


def _relationships_of(entity: Any) -> list[ORMOption]:
    """Return options that load what SQLAlchemy would load at its first use. That use could not be awaited."""
    mapper = inspect(entity).mapper
    options: list[ORMOption] = []
    for each in _lazy_relationships(mapper):
        option = selectinload(getattr(entity, each.key))
        below = _subclasses_of(each.entity)
        options.append(option.selectin_polymorphic(below) if below else option)
    if subclasses := _subclasses_of(inspect(entity)):
        options.append(selectin_polymorphic(entity, subclasses))
    for subclass in subclasses:
        own = [each for each in _lazy_relationships(inspect(subclass)) if each.parent.class_ is subclass]
        options += [selectinload(getattr(subclass, each.key)) for each in own]
    return options


def _lazy_relationships(mapper: Mapper[Any]) -> list[RelationshipProperty[Any]]:
    return [each for each in mapper.relationships if each.lazy in ("select", True)]


def _subclasses_of(entity: object) -> list[type[Any]]:
    """Return the subclasses whose objects a query for a class can return without their own columns."""
    if not isinstance(entity, Mapper) or entity.polymorphic_on is None or entity.with_polymorphic:
        return []
    return [each.class_ for each in entity.self_and_descendants if each is not entity and not each.concrete]


def _is_entity(selected: object) -> bool:
    found = inspect(selected, raiseerr=False)
    return bool(getattr(found, "is_mapper", False) or getattr(found, "is_aliased_class", False))


def _mapper_of(given: object) -> Mapper[Any] | None:
    found = inspect(given, raiseerr=False)
    return found if isinstance(found, Mapper) else None


def _tables_of(mapper: Mapper[Any], among: Sequence[Mapper[Any]]) -> Iterator[Table]:
    links = [each.secondary for each in mapper.relationships if each.mapper in among and not each.viewonly]
    return (each for each in (*mapper.tables, *links) if isinstance(each, Table))
