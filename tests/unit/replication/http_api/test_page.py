"""The `curl` commands that open the page on the HTTP API do what the page says."""

import json
import re
import shlex
from pathlib import Path

import pytest

from tests.unit.replication.http_api.http_nodes import two_apis

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PAGE = (Path(__file__).parents[4] / "docs" / "replicas" / "http-api.md").read_text()
SECTION = PAGE[: PAGE.index("## Access")]
COMMANDS = re.findall(r"^\$ (curl .*)\n(\{.*\}\n)?", SECTION, re.MULTILINE)
VERSION = re.compile(r"\d+@[a-z]+~[0-9a-f]+")


@pytest.mark.slow
async def test_every_curl_example_in_the_readme_gets_the_response_shown():
    assert len(COMMANDS) == 5
    version = ""
    async with two_apis() as (berlin, lisbon):
        for command, shown in COMMANDS:
            words = shlex.split(VERSION.sub(version, command))
            [url] = [word for word in words if word.startswith("127.0.0.1:")]
            place, _, path = url.partition("/")
            api = {"127.0.0.1:7400": berlin, "127.0.0.1:7500": lisbon}[place]
            assert words[1:3] == ["-H", f"@$HOME/.calliope/token-{place[-4:]}"]
            body = words[words.index("-d") + 1] if "-d" in words else None
            headers = {"Accept": "text/event-stream"} if "Accept: text/event-stream" in words else {}
            async with api.client.request(
                "POST" if body else "GET", f"/{path}", data=body, headers=headers
            ) as response:
                assert response.status == 200
                assert ("-N" in words) == (response.content_type in ("application/x-ndjson", "text/event-stream"))
                if shown:
                    answer = await response.json()
                    version = answer.get("version", version)
                    assert answer == json.loads(VERSION.sub(version, shown))
