"""The editor of `examples/notes`, connected by the manual's code. Only the token in the file NOTES_TOKEN is valid."""

import os
import re
from pathlib import Path

from fastapi import FastAPI
from fastapi.responses import HTMLResponse, PlainTextResponse

from calliope import Journal
from calliope.web.documents import Documents
from examples.notes.service import HERE, script
from tests.helpers.asgi_server import ROOT


def token():
    return Path(os.environ["NOTES_TOKEN"]).read_text()


def rights(scope, name):
    return "write" if scope["query_string"].decode() == f"token={token()}" else "expired"


def page():
    connecting, renewing = re.findall(r"```js\n(.*?)```", (ROOT / "docs/programs/documents.md").read_text(), re.S)[:2]
    code = connecting[connecting.index("const provider") :].replace('"wss://example.org/notes"', "url") + renewing
    return re.sub(r"const provider.*?\n\n", lambda _: code, (HERE / "index.html").read_text(), count=1, flags=re.S)


notes = Documents(lambda: Journal.open(os.environ["NOTES_JOURNAL"]), access=rights, recheck_seconds=0.1)
app = FastAPI(lifespan=notes.running)
app.mount("/notes", notes)
app.get("/", response_class=HTMLResponse)(page)
app.get("/token", response_class=PlainTextResponse)(token)
app.get("/yjs.min.js")(script)
