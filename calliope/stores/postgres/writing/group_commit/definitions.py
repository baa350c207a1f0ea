"""The table and the routines of group commit. `protocol.py` explains them, and numbers the invariants.

Released definitions never change, because running processes of that release call them. A release that needs other
definitions gives them the next number. A test pins this text.

The routines run with the rights of their caller, and find the journal's tables through its search path.
"""

TABLE = "calliope_offer_1"
PROCEDURE = "calliope_make_offer_1"
ROUTINES = ("calliope_checksum_1", "calliope_write_offer_1", "calliope_write_offers_1", PROCEDURE)

DEFINITIONS = """
-- Unlogged, so that the commit of an offer waits for no disk and no standby.
CREATE UNLOGGED TABLE calliope_offer_1 (
    made timestamptz,
    writer_id text,
    batch bigint NOT NULL,
    role name NOT NULL,
    durability text NOT NULL,
    known_head bigint NOT NULL,
    known_table oid NOT NULL,
    steps jsonb NOT NULL,
    blobs bytea[] NOT NULL,
    PRIMARY KEY (made, writer_id),
    -- No role can have its events written with the rights of another. The owner may restore the rows of a dump.
    CONSTRAINT is_own_offer CHECK (role = current_user OR has_table_privilege(tableoid, 'INSERT WITH GRANT OPTION'))
) WITH (vacuum_truncate = false);  -- truncating locks the table

-- Return how a checksum changes if these bits of a number flip. `unit` is the change for its lowest bit.
CREATE FUNCTION calliope_checksum_1(bits bigint, unit bigint) RETURNS bigint IMMUTABLE LANGUAGE plpgsql AS $$
DECLARE
    change bigint := 0;
BEGIN
    WHILE bits > 0 LOOP
        change := change # (unit * (bits & 1));
        unit := (unit << 1) # ((unit >> 31) * 7976584769);  -- one step of CRC-32 backwards: 0x1DB710641
        bits := bits >> 1;
    END LOOP;
    RETURN change;
END $$;

-- Write one offer, or raise an error to decline it. `places` are the position and each part's version before it.
CREATE FUNCTION calliope_write_offer_1(
    steps jsonb, blobs bytea[], INOUT head bigint, INOUT streams bigint, OUT places bigint[]
) LANGUAGE plpgsql AS $$
DECLARE
    step record;
    stream_number bigint;
    stream_kind text;
    version bigint;
BEGIN
    places := ARRAY[head];
    FOR step IN SELECT * FROM jsonb_to_recordset(steps) AS (
        after bigint, unless text[], stream text, expected bigint, event_id text, events integer,
        count integer, type integer, time bigint, blob integer, tags text[], place bigint, checksum bigint,
        units bigint[]
    ) LOOP
        IF step.after > head THEN RAISE 'the condition begins after the end'; END IF;
        IF step.unless IS NOT NULL THEN
            PERFORM FROM unnest(step.unless) AS asked WHERE step.after >=
                coalesce((SELECT position FROM event_tag WHERE tag = asked ORDER BY position DESC LIMIT 1), 0);
            IF NOT FOUND THEN RAISE 'each tag of the condition has a newer event'; END IF;
        END IF;
        IF step.stream IS NOT NULL THEN
            SELECT id, kind, (SELECT max(sequence_number) FROM event WHERE event.stream = stream.id)
                INTO stream_number, stream_kind, version
                FROM stream WHERE stream_id = step.stream ORDER BY kind LIMIT 1;
            version := coalesce(version, 0);
            IF stream_kind <> 'plain' OR step.expected <> version THEN RAISE 'the stream is not as expected'; END IF;
        END IF;
        CONTINUE WHEN step.count IS NULL;  -- this step only checks

        IF step.stream IS NOT NULL THEN places := places || version; END IF;  -- the first row of a part
        IF stream_number IS NULL THEN
            streams := streams + 1;
            stream_number := streams;
            INSERT INTO stream VALUES (stream_number, step.stream, 'plain');
        END IF;
        IF step.event_id IS NOT NULL THEN  -- a known id violates the primary key
            INSERT INTO event_key VALUES (stream_number, step.event_id, head + 1, step.events);
        END IF;
        head := head + step.count;
        version := version + step.count;
        INSERT INTO event (
            position, stream, sequence_number, event_count, type, types, "timestamp", attributes, payload, checksum
        ) VALUES (
            head, stream_number, version, step.count, step.type, blobs[step.blob], step.time, blobs[step.blob + 1],
            blobs[step.blob + 2],
            step.checksum # calliope_checksum_1(head # step.place, step.units[1])
                # calliope_checksum_1(version # step.place, step.units[2])
        );
        IF step.tags IS NOT NULL THEN INSERT INTO event_tag SELECT unnest(step.tags), head; END IF;
    END LOOP;
END $$;

-- Take the journal's row, and write or decline the waiting offers. The caller has its turn in the queue.
CREATE FUNCTION calliope_write_offers_1(since timestamptz, channel text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    taken record;
    written record;
    head_before bigint;
    new_head bigint;
    stream_count bigint;
    this_table oid;
BEGIN
    SELECT head, head, streams, tableoid INTO head_before, new_head, stream_count, this_table FROM journal FOR UPDATE;
    FOR taken IN
        SELECT * FROM calliope_offer_1
        WHERE made >= since AND role = current_user AND durability = current_setting('synchronous_commit')  -- 4
        ORDER BY made LIMIT 60  -- with more than 64 subtransactions, all sessions of the server become slower
        FOR UPDATE SKIP LOCKED
    LOOP
        DELETE FROM calliope_offer_1 WHERE made = taken.made AND writer_id = taken.writer_id;
        CONTINUE WHEN taken.known_head > head_before OR taken.known_table <> this_table;  -- 7
        BEGIN
            -- 2. If the row is locked, its writer is settling, and may be frozen.
            PERFORM FROM writer WHERE writer_id = taken.writer_id AND batch < taken.batch FOR UPDATE SKIP LOCKED;
            CONTINUE WHEN NOT FOUND;
            SELECT * INTO written FROM calliope_write_offer_1(taken.steps, taken.blobs, new_head, stream_count);
            INSERT INTO writer (writer_id, batch)
                SELECT taken.writer_id, taken.batch UNION ALL
                SELECT taken.writer_id || ' ' || number, place
                    FROM unnest(written.places) WITH ORDINALITY AS numbered (place, number)
                ON CONFLICT (writer_id) DO UPDATE SET batch = excluded.batch, committed = now();
            new_head := written.head;
            stream_count := written.streams;
        EXCEPTION
            WHEN lock_not_available THEN RAISE;  -- each further offer would wait as long
            WHEN OTHERS THEN NULL;  -- 1
        END;
    END LOOP;
    IF new_head > head_before THEN
        UPDATE journal SET head = new_head, streams = stream_count;
        PERFORM pg_notify(channel, 'offers ' || new_head);
    ELSE
        SET LOCAL synchronous_commit = off;  -- there is nothing to keep
    END IF;
END $$;

-- Make an offer, and wait until a session has written or declined it. Without `places` in the result, settle it.
-- `settings`, `queue` and `declared` are statements. `marks` are those of the events from `marked` up to the offer.
CREATE PROCEDURE calliope_make_offer_1(
    me text, number bigint, known_head bigint, known_table oid, steps jsonb, blobs bytea[], place_count integer,
    channel text, settings text, known_server text, queue text, declared text, marked bigint,
    INOUT places bigint[], INOUT marks bigint[]
) LANGUAGE plpgsql AS $$
DECLARE
    server text;
    since timestamptz := clock_timestamp();
BEGIN
    IF settings IS NOT NULL THEN  -- behind a pooler, each transaction makes its settings
        EXECUTE settings INTO server;
        IF server <> known_server THEN  -- 7
            RAISE connection_exception USING MESSAGE = 'the server behind the pooler was restarted or replaced';
        END IF;
    END IF;
    INSERT INTO calliope_offer_1 VALUES (
        since, me, number, current_user, current_setting('synchronous_commit'), known_head, known_table, steps, blobs
    );
    COMMIT;

    SET LOCAL TRANSACTION ISOLATION LEVEL READ COMMITTED;
    IF settings IS NOT NULL THEN EXECUTE settings; END IF;
    -- The planner takes these tables for tiny, but during a long transaction they fill with dead rows.
    SET LOCAL enable_seqscan = off;
    SET LOCAL jit = off;
    EXECUTE queue;
    IF EXISTS (SELECT FROM calliope_offer_1 WHERE made = since AND writer_id = me) THEN
        PERFORM calliope_write_offers_1(since, channel);  -- 6
    ELSE
        COMMIT;  -- passes the turn on at once
        SET LOCAL TRANSACTION ISOLATION LEVEL READ COMMITTED;
        IF settings IS NOT NULL THEN EXECUTE settings; END IF;
        SET LOCAL enable_seqscan = off;
        SET LOCAL jit = off;
        IF current_setting('synchronous_standby_names') <> '' THEN  -- 5
            EXECUTE declared;
            UPDATE writer SET committed = now() WHERE writer_id = me AND batch = number;
        END IF;
    END IF;
    IF EXISTS (SELECT FROM writer WHERE writer_id = me AND batch = number) THEN
        places := ARRAY(
            SELECT (SELECT batch FROM writer WHERE writer_id = me || ' ' || place)
            FROM generate_series(1, place_count) AS place ORDER BY place
        );
        marks := ARRAY(SELECT unnest(mark) FROM (
            SELECT ARRAY[position, sequence_number, "timestamp"] AS mark FROM event
            WHERE position > marked AND position <= places[1] ORDER BY position LIMIT 1024
        ) AS unmarked);
    END IF;
END $$;

GRANT EXECUTE ON ROUTINE calliope_checksum_1, calliope_write_offer_1, calliope_write_offers_1, calliope_make_offer_1
    TO PUBLIC;
"""
