"""`/ui/data/collections` and `/ui/data/keys`: the records and keys of the journal, also if no node runs here."""

from contextlib import aclosing
from typing import Any

from aiohttp import web

from calliope import Source
from replication.http_api.access import PAGE
from replication.http_api.answers import answer, refusing
from replication.http_api.keys.operations import shown_name
from replication.http_api.page.reuse import Reused
from replication.http_api.page.settings import JOURNAL
from replication.http_api.pages import page
from replication.http_api.parameters import check_parameters, key_prefix_in, limit_in, text_in
from replication.http_api.plain_values import as_json
from replication.http_api.rights import READ_PREFIX, RIGHTS, needs
from replication.keys.arguments import checked_key
from replication.keys.names import is_hidden
from replication.records import form
from replication.records.inspection.counts import KeyCounts, count_keys
from replication.records.inspection.journal_keys import FoundKey, found_keys
from replication.records.inspection.stored_fields import stored_fields

routes = web.RouteTableDef()

COUNTS = web.AppKey("key_counts", Reused[KeyCounts])


@routes.get(f"{PAGE}/data/collections")
@needs(READ_PREFIX)
async def show_counts(request: web.Request) -> web.Response:
    """Count the records of each collection, and the other keys."""
    check_parameters(request)
    prefix = request[RIGHTS].prefix

    async def count() -> tuple[KeyCounts, int]:
        found = await count_keys(request.app[JOURNAL], prefix)
        return found, found.total

    counts = await request.app[COUNTS].answer(prefix, count)
    collections = [{"name": name, "records": count} for name, count in sorted(counts.collections.items())]
    return answer({"collections": collections, "keys": counts.keys, "document_keys": counts.document_keys})


@routes.get(f"{PAGE}/data/keys")
@needs(READ_PREFIX)
async def list_values(request: web.Request) -> web.Response:
    """List keys with their values, one page at a time. Only a prefix of records lists records, as their fields."""
    check_parameters(request, "prefix", "after", "limit")
    prefix, after, limit = key_prefix_in(request), text_in(request, "after"), limit_in(request)
    with refusing():
        for name, text in (("prefix", prefix), ("after", after)):
            if text:
                checked_key(text, name)
    found = found_keys(request.app[JOURNAL], prefix, after, values=True, records=prefix.startswith(form.PREFIX))
    async with aclosing(found):
        listed = Source.from_async(found).filter(lambda each: each.exists and not is_hidden(each.key, ""))
        return answer(await page("keys", listed, limit, _shown, lambda each: each.key))


def _shown(found: FoundKey) -> dict[str, Any]:
    if found.value is None:
        return {"key": found.key, "error": found.error}
    if not found.key.startswith(form.PREFIX):
        return {"key": found.key, "type": shown_name(found.value.type_name), "value": as_json(found.value.value)}
    try:
        fields, contested = stored_fields(found.value)
    except ValueError as error:
        return {"key": found.key, "error": str(error)}
    listed = [{"name": name, "value": as_json(item), "conflict": name in contested} for name, item in fields.items()]
    return {"key": found.key, "fields": listed}
