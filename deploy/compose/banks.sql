-- Two databases, each with one account and a role for its agent. setup.sh generates the passwords.
\set a `cat /keys/bank-a`
\set b `cat /keys/bank-b`
CREATE ROLE "bank-a" LOGIN PASSWORD :'a';
CREATE ROLE "bank-b" LOGIN PASSWORD :'b';
CREATE DATABASE "bank-a" OWNER "bank-a";
CREATE DATABASE "bank-b" OWNER "bank-b";

\connect bank-a bank-a
CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
INSERT INTO account VALUES (1, 100);

\connect bank-b bank-b
CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
INSERT INTO account VALUES (1, 100);
