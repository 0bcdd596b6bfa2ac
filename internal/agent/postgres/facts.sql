-- The tables in which declared changes keep what a reserve has found, and what another writer has done to their rows.
-- They have their own schema, because migration tools drop or reject tables that they do not know in the application's.
DO $$
BEGIN
	PERFORM pg_advisory_xact_lock(hashtext('assent_change'));
	IF to_regnamespace('assent_change') IS NULL THEN
		CREATE SCHEMA assent_change;
		GRANT USAGE ON SCHEMA assent_change TO PUBLIC;
	END IF;
	IF to_regclass('assent_change.fact') IS NULL THEN
		CREATE TABLE assent_change.fact (
			service   text COLLATE "C",
			txn       uuid,
			operation integer,
			part      integer,
			row_key   text,
			numbers   text,
			PRIMARY KEY (service, txn, operation, part)
		);
	END IF;
	IF to_regclass('assent_change.incident') IS NULL THEN
		CREATE TABLE assent_change.incident (
			service   text COLLATE "C",
			txn       uuid,
			operation integer,
			part      integer,
			kind      text NOT NULL,
			subject   text NOT NULL,
			found_at  timestamptz NOT NULL DEFAULT now(),
			PRIMARY KEY (service, txn, operation, part)
		);
	END IF;
END $$;
