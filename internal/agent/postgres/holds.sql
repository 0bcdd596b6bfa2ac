-- What declared changes hold for some time. An application may read it, as in WHERE name = 'cart/42' AND expires_at > now().
DO $$
BEGIN
	PERFORM pg_advisory_xact_lock(hashtext('assent_change'));
	IF to_regnamespace('assent_change') IS NULL THEN
		CREATE SCHEMA assent_change;
		GRANT USAGE ON SCHEMA assent_change TO PUBLIC;
	END IF;
	IF to_regclass('assent_change.hold') IS NOT NULL THEN
		RETURN;
	END IF;
	-- An empty table in the place of a lost one would keep what was held for ever, and a keep would take it again.
	IF current_setting('assent.allow_recreated_tables', TRUE) IS DISTINCT FROM 'on'
			AND has_table_privilege(to_regclass('assent_outcome'), 'SELECT') THEN
		IF EXISTS (SELECT FROM assent_outcome WHERE txn LIKE 'op:%' AND operations LIKE '%assent_change.hold SET %recipe = %') THEN
			RAISE 'this database has had holds, but lacks their table, as after pg_dump -n public' USING ERRCODE = 'AS014',
				HINT = 'Restore the schema assent_change: see docs/guides/migrations.md#if-the-marks-are-missing.';
		END IF;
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
END $$;
