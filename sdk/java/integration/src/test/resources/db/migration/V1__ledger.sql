CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL DEFAULT 1000, visits int NOT NULL DEFAULT 0);
CREATE TABLE transfer (id bigserial PRIMARY KEY, source int NOT NULL, target int NOT NULL);
CREATE TABLE note (text text NOT NULL);
INSERT INTO account (id) SELECT generate_series(0, 19);
