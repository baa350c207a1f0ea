"""Token files and rights files as editors save them, and with comments where none can be."""

from codecs import BOM_UTF8

import pytest

from replication.commands.credentials import CredentialFiles, access_of, read_tokens, token_to_send
from replication.commands.tls import tls_contexts
from replication.http_api.server import Rights, Token, Tokens
from tests.integration.commands.machines import write_certificate
from tests.integration.commands.shells import Shell

TOKEN, OTHER = "0123456789abcdef-first", "0123456789abcdef-second"
ENCODINGS = ["utf-8", "utf-16-le", "utf-16-be"]


@pytest.fixture
def typed(tmp_path):
    def write(name, text, encoding=None):
        (tmp_path / name).write_bytes(text.encode() if encoding is None else f"\ufeff{text}".encode(encoding))
        return str(tmp_path / name)

    return write


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_token_file_may_begin_with_a_byte_order_mark(typed, encoding, caplog):
    file = typed("token", f"{TOKEN}\r\n", encoding)
    typed("token.next", f" {OTHER}\r\n\r\n", encoding)
    tokens = Tokens(*read_tokens(file, None))
    assert [tokens.admit(each.encode()) for each in (TOKEN, OTHER, TOKEN[1:])] == [True, True, False]
    assert token_to_send(file) == TOKEN
    assert not caplog.records
    with pytest.raises(ValueError, match="is empty"):
        read_tokens(typed("empty", "\r\n", encoding), None)


def test_a_client_that_sends_the_mark_of_the_same_file_is_still_admitted(typed):
    assert Tokens(*read_tokens(typed("token", TOKEN, "utf-8"), None)).admit(BOM_UTF8 + TOKEN.encode())


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize("first_line", ["", "# the shop\r\n"])
def test_a_rights_file_may_begin_with_a_byte_order_mark(typed, encoding, first_line):
    file = typed("rights", f"{first_line}read {TOKEN} café/\r\n", encoding)
    assert read_tokens(None, file) == (Token(TOKEN.encode(), Rights("read", "café/")),)


def test_a_secret_keeps_its_mark_and_all_its_lines(typed, caplog):
    file = typed("secret", f"{TOKEN} # ana\n{OTHER}\n", "utf-8")
    secrets = CredentialFiles(file, None, None, None, None).read().secrets
    assert secrets == (BOM_UTF8 + f"{TOKEN} # ana\n{OTHER}".encode(),)
    assert not caplog.records


def test_certificates_may_begin_with_a_mark(tmp_path, typed):
    write_certificate(tmp_path)
    files = [typed(name, (tmp_path / name).read_text(), "utf-8") for name in ("certificate.pem", "key.pem", "ca.pem")]
    assert tls_contexts(*files).server.cert_store_stats()["x509_ca"] == 1


@pytest.mark.parametrize(
    ("prefix", "warns"),
    [("# ana", True), ("#ana", True), ("shop/  # ana", True), ("#", True), ("#general/", False), ("c#/ x", False)],
)
def test_a_comment_after_a_token_is_reported_and_widens_no_rights(typed, prefix, warns, caplog):
    file = typed("rights", f"# staff\nwrite {TOKEN}  {prefix}\n")
    assert read_tokens(None, file) == (Token(TOKEN.encode(), Rights("write", prefix)),)
    assert [each.startswith(f"{file}, line 2: ") for each in caplog.messages] == [True] * warns
    assert TOKEN not in caplog.text


@pytest.mark.parametrize(("text", "line"), [(f"{TOKEN}\n\n{OTHER}", 3), (f"# ana\n{TOKEN}", 2), (f"{TOKEN} # ana", 1)])
def test_more_than_a_token_is_reported_and_admits_no_further_client(typed, text, line, caplog):
    file = typed("token", text)
    assert read_tokens(file, None) == (text.encode(),)
    assert [each.startswith(f"{file}, line {line}: ") for each in caplog.messages] == [True]
    assert "0123456789" not in caplog.text


@pytest.mark.parametrize(("text", "warns"), [(f"# {TOKEN}", True), (f"#{TOKEN}", False)])
def test_a_token_that_is_commented_out_is_withdrawn_and_reported(typed, text, warns, caplog):
    tokens = access_of(typed("token", text), None, (), None)
    assert (bool(tokens), tokens.admit(text.encode())) == (True, not warns)
    assert ["line 1: this line is a comment" in each for each in caplog.messages] == [True] * warns
    assert TOKEN not in caplog.text


def test_a_client_refuses_a_second_line_without_quoting_it(typed):
    with pytest.raises(ValueError, match=r"token, line 2: a token file must have only one line$"):
        token_to_send(typed("token", f"{TOKEN}\n{OTHER}"))


@pytest.mark.parametrize("command", ["node --data j.db --replica-id a --listen 127.0.0.1:0", "ui j.db"])
def test_a_command_warns_once_at_its_start(tmp_path, typed, command):
    typed("rights", f"write {TOKEN}  # ana\n")
    typed("token", f"{OTHER}\n# bo\n")
    (shell := Shell(tmp_path)).events()  # creates the journal
    options = "--http 127.0.0.1:0 --http-rights-file rights --http-token-file token"
    with shell.start(*command.split(), *options.split()) as process:
        process.stdout.readline()
        process.terminate()
        log = process.communicate(timeout=120)[1]
    places = ("rights, line 1: ", "token, line 2: ")
    assert [log.count(f"WARNING calliope.replication: {each}") for each in places] == [1, 1], log
    assert "0123456789" not in log
