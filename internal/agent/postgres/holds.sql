-- What declared changes hold for some time. An application may read it, as in WHERE name = 'cart/42' AND expires_at > now().
DO $$
DECLARE
	agents text;
BEGIN
	PERFORM pg_advisory_xact_lock(hashtext('assent_change'));
	IF to_regnamespace('assent_change') IS NULL THEN
		CREATE SCHEMA assent_change;
		GRANT USAGE ON SCHEMA assent_change TO PUBLIC;
	END IF;
	IF to_regclass('assent_change.hold') IS NOT NULL THEN
		RETURN;
	END IF;
	CREATE TABLE assent_change.hold (
		target        text COLLATE "C",
		row_key       text COLLATE "C",
		name          text COLLATE "C",
		kind          text COLLATE "C",
		service       text COLLATE "C" NOT NULL,
		amount        numeric NOT NULL DEFAULT 0,
		held_value    text,
		expires_at    timestamptz,
		due_at        timestamptz,
		recipe        text,
		failure       text,
		failing_since timestamptz,
		used_by       text COLLATE "C",
		intact        boolean,
		new_value     text,
		PRIMARY KEY (target, row_key, name, kind)
	);
	CREATE INDEX hold_name ON assent_change.hold (name);
	CREATE INDEX hold_due ON assent_change.hold (service, due_at) WHERE due_at IS NOT NULL;
	CREATE INDEX hold_used ON assent_change.hold (used_by) WHERE used_by IS NOT NULL;
	-- Any role that can record an outcome may have to end a reservation that another role has made.
	SELECT string_agg(DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, ', ') INTO agents
		FROM pg_catalog.pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
		WHERE c.oid = to_regclass('assent_outcome') AND a.privilege_type = 'INSERT';
	IF agents IS NOT NULL THEN
		EXECUTE 'GRANT SELECT, INSERT, UPDATE, DELETE ON assent_change.hold TO ' || agents;
	END IF;
END $$;
