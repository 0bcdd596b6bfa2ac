package postgres

// In a transaction that is not prepared, the package stores the work's results after the work. The work may have set a
// tenant's role or search path by then, under which the package's tables are out of reach. So the transaction records its
// settings before the work, and restores them afterwards.

// rememberSettings is rememberRole, and also records the search path.
const rememberSettings = rememberRole + ` CROSS JOIN set_config('assent.path', current_setting('search_path'), true) assent_path`

// leaveWork closes the commit guard, and restores the settings if they were recorded and have changed. Deferred constraints
// and triggers run first, because they belong to the work. A block needs only one round trip, with any driver.
const leaveWork = `DO $$ BEGIN
	EXECUTE '` + closeCommitGuard + `';
	IF current_setting('assent.path', true) <> '' AND
			(current_setting('search_path'), current_setting('role'), current_setting('session_authorization')) <>
			(current_setting('assent.path', true), current_setting('assent.role', true), current_setting('assent.session', true)) THEN
		` + runDeferred + `;
		PERFORM ` + ownRole + `, set_config('search_path', current_setting('assent.path'), true);
	END IF;
END $$`
