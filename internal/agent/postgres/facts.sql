-- The tables in which declared changes keep what a reserve has found, and what another writer has done to their rows.
-- They have their own schema, because migration tools drop or reject tables that they do not know in the application's.
DO $$
DECLARE
	statement text;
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
	-- Any role that can record an outcome may have to end a reservation that another role has made.
	FOR statement IN
		SELECT DISTINCT format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s',
			c.oid::regclass, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
		FROM pg_catalog.pg_class c, pg_catalog.pg_class o, aclexplode(coalesce(o.relacl, acldefault('r', o.relowner))) a
		WHERE c.oid IN ('assent_change.fact'::text::regclass, 'assent_change.incident'::text::regclass) AND pg_has_role(c.relowner, 'USAGE')
			AND o.oid = to_regclass('assent_outcome') AND a.privilege_type = 'INSERT' AND NOT has_table_privilege(a.grantee, c.oid, 'INSERT')
	LOOP
		EXECUTE statement;
	END LOOP;
END $$;
