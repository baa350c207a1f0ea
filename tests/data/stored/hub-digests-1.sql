-- The last digest of a space, and the identity of the folder. They extend hub-registry-1.sql.
CREATE TABLE identity (files TEXT NOT NULL, chowned INTEGER NOT NULL);
INSERT INTO identity VALUES ('11 hub.lock 12 5 last-change 13 6 last-change.0 14 6', 17);
CREATE TABLE digests (space TEXT PRIMARY KEY, files TEXT NOT NULL, digest BLOB NOT NULL, up_to_date TEXT NOT NULL);
INSERT INTO digests SELECT id, '4096 17 4096', X'039fa664696765737496a368756202a66875627e303181a973616d706c657e303103a00380900507919281a973616d706c657e303103c4010290909000c280c40461626364c2', '["sample"]' FROM spaces WHERE name = 'acme';
