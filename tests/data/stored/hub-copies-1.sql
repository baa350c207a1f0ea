-- What a backup of keys and an erasure add to hub-registry-1.sql, and the time of `last-change`.
CREATE TABLE last_change (written INTEGER NOT NULL);
CREATE TABLE copies (space TEXT, path BLOB, noted_at REAL NOT NULL, PRIMARY KEY (space, path)) WITHOUT ROWID;
CREATE TABLE told_erasures (space TEXT PRIMARY KEY, erasure TEXT NOT NULL) WITHOUT ROWID;
INSERT INTO last_change VALUES (1700000000000000000);
INSERT INTO copies VALUES ('', CAST('/unmounted/keys' AS BLOB), 1700000000.0);
INSERT INTO told_erasures SELECT id, '60a24181e4000-00112233445566778899aabbccddeeff' FROM spaces WHERE name = 'acme';
