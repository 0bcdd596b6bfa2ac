CREATE TABLE account (id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
CREATE TABLE entry (account bigint NOT NULL REFERENCES account, reference text NOT NULL, cents bigint NOT NULL);
CREATE INDEX ON entry (account);
