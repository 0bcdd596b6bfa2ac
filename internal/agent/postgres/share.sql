-- Any role that can record an outcome may have to end a reservation that another role has made.
DO $$
DECLARE
	statement text;
BEGIN
	PERFORM pg_advisory_xact_lock(hashtext('assent_change'));
	FOR statement IN
		SELECT DISTINCT format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s',
			c.oid::regclass, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
		FROM pg_catalog.pg_class c, pg_catalog.pg_class o, aclexplode(coalesce(o.relacl, acldefault('r', o.relowner))) a
		WHERE c.relnamespace = to_regnamespace('assent_change') AND c.relname IN ('fact', 'incident', 'hold') AND pg_has_role(c.relowner, 'USAGE')
			AND o.oid = to_regclass('assent_outcome') AND a.privilege_type = 'INSERT' AND NOT has_table_privilege(a.grantee, c.oid, 'INSERT')
	LOOP
		EXECUTE statement;
	END LOOP;
END $$;
