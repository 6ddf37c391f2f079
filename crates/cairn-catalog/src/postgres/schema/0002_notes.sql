-- State that gateways share, such as the store's identity. A value is an 8-byte revision followed by the text.
CREATE TABLE notes (key bytea PRIMARY KEY, value bytea NOT NULL);
