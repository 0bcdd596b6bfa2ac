CREATE TABLE entry (id bigint PRIMARY KEY, cents bigint NOT NULL CHECK (cents > 0));
