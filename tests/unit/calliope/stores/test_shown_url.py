import pytest

from calliope.runtime.shown_url import without_password, without_passwords


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("sqlite:////a/b.db", "sqlite:////a/b.db"),
        ("memory://", "memory://"),
        ("postgresql://one:1,two:2/d?user=a@b", "postgresql://one:1,two:2/d?user=a@b"),
        ("postgresql://ann@host/d?schema=s", "postgresql://ann@host/d?schema=s"),
        ("postgresql://ann:secret@host:5432/d?schema=s", "postgresql://ann@host:5432/d?schema=s"),
        ("postgresql://ann:se%40cret@host", "postgresql://ann@host"),
        ("postgresql:///d?password=secret&host=%2Frun&schema=s", "postgresql:///d?host=%2Frun&schema=s"),
        ("postgresql:///d?sslpassword=secret", "postgresql:///d"),
        ("nats://ann:secret@one:4222,two:4222/journal?replicas=3", "nats://ann@one:4222,two:4222/journal?replicas=3"),
        ("nats://secret@one:4222/journal?replicas=3", "nats://one:4222/journal?replicas=3"),
        ("nats://host/journal?token=secret", "nats://host/journal"),
    ],
)
def test_a_url_is_shown_without_its_secrets(url: str, shown: str) -> None:
    assert without_password(url) == shown


@pytest.mark.parametrize("password", ["se?cret", "se#cret", "se/cret", "s/e?cret", "se@cret", "se:cret", "se%2Fcret"])
def test_a_password_is_hidden_whatever_characters_it_contains(password: str) -> None:
    assert (
        without_password(f"postgresql://ann:{password}@host:5432/d?schema=s") == "postgresql://ann@host:5432/d?schema=s"
    )
    assert without_password(f"nats://ann:{password}@host:4222/d") == "nats://ann@host:4222/d"


@pytest.mark.parametrize("url", ["postgresql://host:5432/a@b", "sqlite:///a@b.db", "postgresql://[::1]/d", "plain"])
def test_a_url_without_secrets_is_shown_unchanged(url: str) -> None:
    assert without_password(url) == url


@pytest.mark.parametrize("start", ["postgre://", "postgresql:/", "postgresql+psycopg://", "nats://"])
def test_a_message_is_shown_without_the_passwords_of_its_urls(start: str) -> None:
    message = "'{0}ann{1}@h/d' is not {0}h/d{2}: try sqlite:///a.db."
    assert without_passwords(message.format(start, ":se/cret", "?password=x")) == message.format(start, "", "")
