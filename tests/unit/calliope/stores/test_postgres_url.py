"""Calliope understands PostgreSQL URLs in the same way as libpq."""

import re

import psycopg
import pytest
from hypothesis import given, strategies
from psycopg.conninfo import conninfo_to_dict

from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.client.url import PostgresUrl

DOCUMENTED = (
    "postgresql://",
    "postgresql://localhost",
    "postgresql://localhost:5433",
    "postgresql://localhost/mydb",
    "postgresql://user@localhost",
    "postgresql://user:secret@localhost",
    "postgresql://other@localhost/otherdb?connect_timeout=10&application_name=myapp",
    "postgresql://host1:123,host2:456/somedb?target_session_attrs=any&application_name=myapp",
    "postgresql:///mydb?host=localhost&port=5433",
    "postgresql:///mydb",
    "postgresql:///dbname?host=/var/lib/postgresql",
    "postgresql://user@localhost:5433/mydb?options=-c%20synchronous_commit%3Doff",
    "postgresql://%2Fvar%2Flib%2Fpostgresql/dbname",
    "postgresql://[2001:db8::1234]/database",
    "postgres://localhost/mydb?passfile=/home/c++/pass",
    "postgresql://user:a?b#c&d@localhost/mydb",
)


@pytest.mark.parametrize("url", DOCUMENTED)
def test_the_documented_urls_of_libpq_work_with_and_without_our_parameters(url: str) -> None:
    expected = conninfo_to_dict(url)
    for added in ("", "schema=orders&readers=3", "timeout=7&"):
        full = f"{url}{'&' if '?' in url.rpartition('@')[2] else '?'}{added}" if added else url
        address = PostgresAddress.parse(full)
        understood = conninfo_to_dict(address.conninfo)
        assert {name: understood.get(name) for name in expected} == expected
        if "schema" in added:
            assert (address.schema, address.readers) == ("orders", 3)


@pytest.mark.parametrize(
    ("url", "schema"),
    [
        ("postgresql:///d?schema=a%20b", "a b"),
        ("postgresql:///d?schema=a+b", "a b"),
        ("postgresql:///d?schema=a%2Bb", "a+b"),
        ("postgresql://h/d?schema=%C3%A9", "é"),
        ("postgresql://h/d", "calliope"),
    ],
)
def test_the_name_of_a_schema_is_decoded(url: str, schema: str) -> None:
    assert PostgresAddress.parse(url).schema == schema


@pytest.mark.parametrize("password", ["secret", "se?cret", "se#cret", "se%2Fcret", "se:cret"])
def test_a_password_is_never_shown(password: str) -> None:
    for url in (
        f"postgresql://ada:{password}@host/orders?schema=x",
        f"postgresql://ada@host/orders?password={password.replace('#', '%23')}&schema=x",
    ):
        shown = PostgresAddress.parse(url).shown
        assert "cret" not in shown
        assert shown.startswith("postgresql://ada@host/orders")
        assert "schema=x" in shown


PIECES = ["a", "db", "5", ":", "@", "/", ",", "?", "&", "=", "+", "#", "%2F", "%00", "[::1]", "é"]


@pytest.mark.slow
@given(strategies.lists(strategies.sampled_from([*PIECES, "?host=", "&port=", "&ssl=true"]), max_size=9))
def test_every_url_that_libpq_accepts_has_the_same_parts(pieces: list[str]) -> None:
    url = "postgresql://" + "".join(pieces)
    try:
        expected = conninfo_to_dict(url)
    except psycopg.ProgrammingError, UnicodeDecodeError:
        return
    if not re.fullmatch(r"[\d,]*", expected.get("port", "")):  # libpq refuses it when it connects
        return
    assert PostgresUrl.parse(url).given == expected


def test_a_url_that_names_a_driver_follows_the_rules_of_sqlalchemy() -> None:
    url = PostgresUrl.parse("postgresql+asyncpg:///d?host=a:1&host=b:2&ssl=require&prepared_statement_cache_size=0")
    assert (url.driver, url.given) == ("asyncpg", {"dbname": "d", "host": "a,b", "port": "1,2", "sslmode": "require"})


@pytest.mark.parametrize("scheme", ["postgres", "postgresql+psycopg2"])
@pytest.mark.parametrize("password", ["se/cr+et==", "7e/c?ret", "s?e/cret"])
def test_a_password_may_have_a_slash(scheme: str, password: str) -> None:
    url = PostgresUrl.parse(f"{scheme}://ada:{password}@db:5433/shop")
    assert url.given == {"user": "ada", "password": password, "host": "db", "port": "5433", "dbname": "shop"}
    assert url.shown == f"{scheme}://ada@db:5433/shop"


def test_a_url_that_names_a_driver_may_have_equals_signs_in_a_value() -> None:
    assert PostgresUrl.parse("postgresql+psycopg://?options=-csearch_path=a").given == {"options": "-csearch_path=a"}


def test_an_old_psycopg_is_refused_by_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(psycopg, "__version__", "3.1.18")
    with pytest.raises(ImportError, match=r"needs psycopg 3\.2\.13 or newer, not 3\.1\.18"):
        PostgresAddress.parse("postgresql:///shop")


def test_an_unknown_mode_of_a_pooler_is_refused() -> None:
    with pytest.raises(ValueError, match="pooler must be 'session' or 'transaction', not 'yes'"):
        PostgresAddress.parse("postgresql:///shop?pooler=yes")
