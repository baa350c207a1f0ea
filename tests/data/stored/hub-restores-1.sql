-- What a restore adds to hub-registry-1.sql.
CREATE TABLE folder (lock_changed INTEGER NOT NULL, noted_at REAL, must_warn INTEGER NOT NULL);
CREATE TABLE restores (space TEXT PRIMARY KEY, noted_at REAL NOT NULL) WITHOUT ROWID;
CREATE TABLE settled (space TEXT, name TEXT, PRIMARY KEY (space, name)) WITHOUT ROWID;
INSERT INTO folder VALUES (1798451197000000000, 1798451197.0, 0);
INSERT INTO restores SELECT id, 1798451197.0 FROM spaces WHERE name = 'acme';
INSERT INTO settled SELECT id, 'lost' FROM spaces WHERE name = 'acme';
