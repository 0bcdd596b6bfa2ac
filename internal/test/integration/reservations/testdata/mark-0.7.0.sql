-- The table and the function for local commits. Once released, their meaning never changes. They have their own
-- schema, because migration tools drop or reject tables that they do not know in the application's.
DO $install$
BEGIN
	-- A role that may create nothing can still use what exists.
	IF to_regclass('assent_local.decision') IS NOT NULL AND to_regprocedure('assent_local.mark(uuid, text, text)') IS NOT NULL THEN
		RETURN;
	END IF;
	-- An empty table in the place of one that has had marks would make committed orders look lost or rolled back.
	IF to_regclass('assent_local.decision') IS NULL AND has_table_privilege(to_regclass('assent_watermark'), 'SELECT') THEN
		IF EXISTS (SELECT FROM assent_watermark WHERE shards = -10) THEN
			RAISE 'MARKS_MISSING: the table of local commits is missing, as after pg_dump -n public' USING ERRCODE = 'AS013',
				HINT = 'Restore the schema assent_local: see docs/guides/migrations.md#if-the-marks-are-missing.';
		END IF;
	END IF;
	PERFORM pg_advisory_xact_lock(hashtext('assent_outcome'));

	IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'assent_local') THEN
		CREATE SCHEMA assent_local;
		GRANT USAGE ON SCHEMA assent_local TO PUBLIC;
	END IF;
	CREATE TABLE IF NOT EXISTS assent_local.decision (
		txn       TEXT COLLATE "C" PRIMARY KEY,
		committed BOOLEAN NOT NULL,
		scope     TEXT -- NULL in a row that says no, which is never deleted
	);

	CREATE OR REPLACE FUNCTION assent_local.mark(id uuid, wanted_identity text, row_scope text) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		-- The key of the service's first watermark for actions, as in participant/internal/backend/scope.go.
		first_scope bigint := ((('x' || left(row_scope, 10))::bit(40)::bigint | 1) << 20) | (1 << 19);
		shard_bits  bigint := ('x' || substr(id::text, 16, 3))::bit(12)::bigint;
	BEGIN
		IF to_regclass('assent_watermark') IS NULL THEN
			RAISE 'the mark cannot identify the database: assent_watermark is not on the search path' USING ERRCODE = 'AS010',
				HINT = 'Add the schema of the agent''s tables to the search path, and grant USAGE on it.';
		END IF;
		IF NOT EXISTS (SELECT FROM assent_watermark WHERE shards = -3 AND shard = 0 AND forgotten = wanted_identity) THEN
			RAISE 'the mark is for another database' USING ERRCODE = 'AS010',
				HINT = 'Set decided_by to the service of this database''s agent.';
		END IF;
		-- A function cannot see whether it runs in a transaction block. But in autocommit mode, no write precedes it.
		IF pg_current_xact_id_if_assigned() IS NULL THEN
			RAISE 'the mark is outside a transaction, or in one that has written nothing' USING ERRCODE = 'AS011',
				HINT = 'Run it after your writes, on their connection, before COMMIT.';
		END IF;
		INSERT INTO assent_local.decision (txn, committed, scope) VALUES (id::text, TRUE, row_scope) ON CONFLICT DO NOTHING;
		IF NOT FOUND THEN
			RAISE 'the mark is too late, or has already run' USING ERRCODE = 'AS012',
				HINT = 'Roll back, and request the commit to learn the outcome.';
		END IF;
		-- The row of an earlier run may be deleted. The agent raises the watermark first, so this must follow the insert.
		IF EXISTS (SELECT FROM assent_watermark
			WHERE shards > 0 AND shard = first_scope + shard_bits % nullif(shards, 0) AND id::text COLLATE "C" < forgotten) THEN
			RAISE 'the mark belongs to a transaction that has ended' USING ERRCODE = 'AS012',
				HINT = 'Submit again, and never store a mark.';
		END IF;
		-- Otherwise the check could see a commit that a crash then loses. The check itself waits for the standbys.
		IF current_setting('synchronous_commit') = 'off' THEN
			PERFORM set_config('synchronous_commit', 'local', TRUE);
		END IF;
		RETURN 'marked';
	END $$;
END $install$;
