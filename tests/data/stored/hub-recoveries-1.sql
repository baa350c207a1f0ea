-- What `calliope hub restored` adds to a registry until the space opens.
CREATE TABLE IF NOT EXISTS recoveries (space TEXT PRIMARY KEY) WITHOUT ROWID;
INSERT INTO recoveries SELECT id FROM spaces WHERE name = 'acme';
