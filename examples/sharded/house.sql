CREATE TABLE account (id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
CREATE TABLE directory (account bigint PRIMARY KEY, service text NOT NULL);
INSERT INTO account VALUES (1, 0), (2, 0); -- for fees, and for payouts
