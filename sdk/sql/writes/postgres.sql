-- If two readings in one transaction differ, that transaction has changed rows between them. See sdk/sql/README.md#calls.
-- The counts include earlier transactions of the session. TRUNCATE, DDL and large objects change rows of the catalogs.
SELECT CASE WHEN current_setting('track_counts')::boolean THEN (
	SELECT coalesce(string_agg(concat(oid, '=', changed), ' ' ORDER BY oid), '')
	FROM (
		SELECT oid, pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid)
		FROM pg_catalog.pg_class WHERE relkind = 'r'
	) AS counts (oid, changed) WHERE changed <> 0
) ELSE pg_catalog.gen_random_uuid()::text END
