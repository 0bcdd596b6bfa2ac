CREATE TABLE purchase (id bigint PRIMARY KEY, cents bigint NOT NULL, charge text);
