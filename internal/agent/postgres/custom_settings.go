package postgres

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// PostgreSQL cannot list custom settings such as app.tenant. To preserve them in a shared session, the agent collects the
// names that the operations file and the database's functions, policies, defaults and views use.

const (
	maxCustomSettings      = 256
	customSettingsLifetime = 10 * time.Second

	// findSettingUses returns the function bodies and stored expressions that call current_setting or set_config. It
	// avoids pg_get_expr, which can wait for a table's lock.
	findSettingUses = `SELECT prosrc FROM pg_catalog.pg_proc WHERE oid >= 16384 AND prosrc ~* 'current_setting|set_config'
		UNION ALL SELECT expression FROM (
			SELECT p::text FROM pg_catalog.pg_proc p WHERE oid >= 16384 AND prosrc = ''
			UNION ALL SELECT concat(polqual, polwithcheck) FROM pg_catalog.pg_policy
			UNION ALL SELECT adbin::text FROM pg_catalog.pg_attrdef
			UNION ALL SELECT ev_action::text FROM pg_catalog.pg_rewrite WHERE oid >= 16384
		) AS stored (expression) WHERE expression ~ (SELECT ':funcid (' || string_agg(oid::text, '|') || ') '
			FROM pg_catalog.pg_proc WHERE proname IN ('current_setting', 'set_config'))`
)

const customName = `([A-Za-z_]\w*(?:\.[A-Za-z_]\w*)+)`

var (
	namedSetting  = regexp.MustCompile(`(?i)(?:current_setting|set_config)\s*\(\s*'+` + customName + `'`)
	constantBytes = regexp.MustCompile(`:constvalue \d+ \[ ([-\d ]+) \]`)
	wholeName     = regexp.MustCompile(`^` + customName + `$`)
)

// customSettings is the names that have been found so far.
type customSettings struct {
	mu     sync.Mutex
	names  []string
	readAt time.Time
}

func (c *customSettings) list() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clip(c.names)
}

// collect adds the names in an SQL text or a stored expression.
func (c *customSettings) collect(text string) {
	for _, match := range namedSetting.FindAllStringSubmatch(text, -1) {
		c.add(match[1])
	}
	for _, match := range constantBytes.FindAllStringSubmatch(text, -1) {
		const header = 4 // the bytes before the contents of a text value
		var value []byte
		for number := range strings.FieldsSeq(match[1]) {
			n, _ := strconv.ParseUint(number, 10, 8) // a negative byte is not ASCII; it becomes 0, which is in no name
			value = append(value, byte(n))
		}
		if len(value) > header && wholeName.Match(value[header:]) {
			c.add(string(value[header:]))
		}
	}
}

func (c *customSettings) add(name string) {
	name = strings.ToLower(name)
	c.mu.Lock()
	defer c.mu.Unlock()
	// The SDK and its SQL functions set their own names for one transaction.
	if !strings.HasPrefix(name, "assent") && !slices.Contains(c.names, name) && len(c.names) < maxCustomSettings {
		c.names = append(c.names, name)
	}
}

// refresh searches the database, unless that was done recently. pg must not be in a transaction, because the query
// would abort that transaction if the role cannot read the catalog.
func (c *customSettings) refresh(ctx context.Context, pg *pgconn.PgConn) {
	c.mu.Lock()
	recent := time.Since(c.readAt) < customSettingsLifetime
	if !recent {
		c.readAt = time.Now()
	}
	c.mu.Unlock()
	if recent {
		return
	}
	for _, row := range pg.ExecParams(ctx, findSettingUses, nil, nil, nil, nil).Read().Rows { // no rows after an error
		c.collect(string(row[0]))
	}
}
