"""`PersonalRows`: encrypts the personal fields of a log's rows, and recognises these rows at the next import.

Each encryption gives other bytes, so the import compares decrypted payloads. If a person was forgotten since, it
compares them without the personal values: importing the log again must not bring these back.
"""

from collections.abc import Sequence
from functools import lru_cache

from msgspec import structs

from calliope.errors import EventEncodingError, KeyStoreError
from calliope.event_log.columns import LogRow
from calliope.event_log.problems import EventLogError
from calliope.event_log.restoring import RecordedRow, recorded_row
from calliope.events.codec import UntypedEvent
from calliope.events.plain_personal import clear_fields
from calliope.events.values.offsets import decode_data, encode_data
from calliope.personal.keyring import Keyring, UnknownKeyError
from calliope.personal.needs import Need
from calliope.personal.payloads import IN_PLACE, SEALED, fetch_keys, is_sealed, opened
from calliope.stores.record import NewEvent, StoredRecord
from calliope.streams.codecs import Codecs

_ERASED = {SEALED: None}  # no encrypted or readable value looks like this


class PersonalRows:
    """Applies the marks of the program's classes to one import."""

    def __init__(self, codecs: Codecs) -> None:
        self._codec = codecs.plain(UntypedEvent)
        self._marked = lru_cache(1_024)(codecs.known.marked)

    async def sealed(self, rows: list[LogRow | None]) -> tuple[list[LogRow | None], EventLogError | None]:
        """Return the rows with their personal values encrypted, up to a refused one, and the error of that one."""
        personal = {
            place: row
            for place, row in enumerate(rows)
            # A row with an id comes from an exact export, which is restored as it is.
            if row is not None and self._marked(row.event.type.name) and row.event.attributes.event_id is None
        }
        await self._codec.prepare_sealing(row.event for row in personal.values())
        for place, row in personal.items():
            try:
                sealed = LogRow(row.line, row.stream_id, self._codec.sealed(row.event))
            except (EventEncodingError, KeyStoreError) as error:
                return rows[:place], EventLogError(row.line, f"cannot be imported: {error}")
            rows[place] = recorded_row(sealed, row.timestamp) if isinstance(row, RecordedRow) else sealed
        return rows, None

    async def as_in_log(self, records: Sequence[StoredRecord]) -> list[StoredRecord]:
        """Return those records that the journal's keys have encrypted, with a payload that `forms_of` returns."""
        if (keyring := self._codec.keyring) is None:
            return []
        encrypted = [record for record in records if is_sealed(record.payload)]
        await fetch_keys(keyring, [record.payload for record in encrypted])
        payloads = [(record, _decrypted(record.payload, keyring)) for record in encrypted]
        return [structs.replace(record, payload=payload) for record, payload in payloads if payload]

    def forms_of(self, event: NewEvent) -> list[NewEvent]:
        """Return the event of a row. If it has personal values, also return it without them."""
        if not (classes := self._marked(event.type.name)):
            return [event]
        fields = clear_fields(classes, event.type.schema_version, data := decode_data(event.payload))
        erased = {field.key: _ERASED for field in fields if field.need is not Need.NOTHING}
        return [event, NewEvent(event.type, encode_data(data | erased), event.attributes)] if erased else [event]


def _decrypted(payload: bytes, keyring: Keyring) -> bytes | None:
    """Return a payload with all its personal values, or with none; None if these keys have not encrypted it."""
    data = decode_data(payload)
    fields = data.items() if isinstance(data, dict) else ()
    sealed = {key: value | {IN_PLACE: _ERASED} for key, value in fields if isinstance(value, dict) and SEALED in value}
    try:
        values = decode_data(opened(encode_data(sealed), keyring))
    except UnknownKeyError, ValueError:  # an encrypted copy from another journal; its row has the same bytes
        return None
    if _ERASED in values.values():
        values = dict.fromkeys(values, _ERASED)
    return encode_data(data | values) if values else None
