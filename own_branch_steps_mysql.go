package assent

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// On MySQL, each marker raises a count in the branch's outcome row. createCountStep is a copy from sdk/sql/mysql.sql.
const createCountStep = `CREATE PROCEDURE IF NOT EXISTS assent_v1_count_step(id VARBINARY(36), branch_number BIGINT)
SQL SECURITY DEFINER
UPDATE assent_outcome SET reason = COALESCE(reason, 0) + 1
WHERE txn = id AND branch = branch_number AND session = 'own' AND connection_id = CONNECTION_ID()`

// xaMarkers maps that count to markers. A rollback removes only the latest markers, so a count of 2 means that surviving[:2] is left.
type xaMarkers struct {
	surviving []int // the numbers of the markers, as of the latest one
	// doubtful is true once a marker may turn out not to matter. From then on, each marker reads the count. Until then,
	// it makes no difference which of the markers a rollback has removed.
	doubtful bool
	lost     error // why the count no longer maps to markers, or nil
}

func (b *xaBranch) countQuery() string {
	return fmt.Sprintf(`SELECT COALESCE(reason, 0) FROM assent_outcome WHERE txn = X'%x' AND branch = %d`, b.row.Transaction, b.row.Branch)
}

func (b *xaBranch) mark(ctx context.Context, conn contextConn, number int, certain bool) error {
	_, err := conn.ExecContext(ctx, fmt.Sprintf(`CALL assent_v1_count_step(X'%x', %d)`, b.row.Transaction, b.row.Branch), nil)
	if err != nil && cannotCall.MatchString(err.Error()) {
		account, _ := queryValue(ctx, conn, accountQuery) // a placeholder will do
		return explainMissingProcedure(account, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errStepNotCounted, err)
	}
	m := &b.markers
	if m.doubtful = m.doubtful || !certain; m.doubtful && len(m.surviving) > 0 {
		text, err := queryValue(ctx, conn, b.countQuery())
		count, invalid := strconv.Atoi(text)
		if err := cmp.Or(err, invalid); err != nil {
			m.lost = fmt.Errorf("%w: %w", errStepNotCounted, err)
			return m.lost
		}
		m.surviving = m.surviving[:min(max(count-1, 0), len(m.surviving))]
	}
	m.surviving = append(m.surviving, number)
	return nil
}

// checkMarkers returns ErrStepRolledBack unless all these markers have survived.
func (b *xaBranch) checkMarkers(ctx context.Context, needed []int) error {
	if len(needed) == 0 {
		return nil
	}
	lost, err := b.lostMarkers(ctx, needed)
	if len(lost) > 0 {
		return ErrStepRolledBack
	}
	return err
}

func (b *xaBranch) lostMarkers(ctx context.Context, numbers []int) ([]int, error) {
	if b.markers.lost != nil {
		return nil, b.markers.lost
	}
	var count int
	if err := b.local.QueryRowContext(ctx, b.countQuery()).Scan(&count); err != nil {
		return nil, cmp.Or(explainMisuse(ctx, err), err)
	}
	surviving := b.markers.surviving[:min(count, len(b.markers.surviving))]
	return slices.DeleteFunc(slices.Clone(numbers), func(number int) bool {
		_, found := slices.BinarySearch(surviving, number)
		return found
	}), nil
}

// These match the numbers in errors of github.com/go-sql-driver/mysql.
var (
	noProcedure   = regexp.MustCompile(`^Error 1305\b`)
	brokenDefiner = regexp.MustCompile(`^Error (1449|1142|1143)\b`) // the account is gone, or may not update the table
	cannotCall    = regexp.MustCompile(noProcedure.String() + `|` + brokenDefiner.String() + `|^Error 1370\b`)
)

// checkStepCounter returns an error if the branches of a MySQL database could not count their steps. It leaves other
// faults, such as a server that is read-only for now, to the branches.
func checkStepCounter(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, `CALL assent_v1_count_step(NULL, NULL)`) // matches no row
	if err == nil || !cannotCall.MatchString(err.Error()) {
		return nil
	}
	if noProcedure.MatchString(err.Error()) { // an application may start before its database's first agent
		const query = `SELECT count(*) = 0 FROM information_schema.routines
			WHERE routine_schema = DATABASE() AND routine_name = 'assent_v1_begin_own'`
		var awaitsAgent bool
		if db.QueryRowContext(ctx, query).Scan(&awaitsAgent) == nil && awaitsAgent {
			return nil
		}
	}
	var account string
	_ = db.QueryRowContext(ctx, accountQuery).Scan(&account) // a placeholder will do
	return explainMissingProcedure(account, err)
}

const accountQuery = `SELECT CURRENT_USER()`

// explainMissingProcedure returns an error with the SQL that lets an account call assent_v1_count_step.
func explainMissingProcedure(account string, cause error) error {
	account = cmp.Or(account, "USER@HOST")
	at := max(strings.LastIndexByte(account, '@'), 0)
	quote := strings.NewReplacer(`'`, `''`).Replace
	script := fmt.Sprintf("%s;\nGRANT EXECUTE ON PROCEDURE assent_v1_count_step TO '%s'@'%s';",
		createCountStep, quote(account[:at]), quote(strings.TrimPrefix(account[at:], "@")))
	if brokenDefiner.MatchString(cause.Error()) {
		script = "DROP PROCEDURE IF EXISTS assent_v1_count_step;\n" + script
	}
	return fmt.Errorf("PROCEDURE_MISSING: this account cannot call assent_v1_count_step (%w): upgrade and restart the database's agent, "+
		"which creates the procedure, and grant EXECUTE on it. An administrator can also run this in the database:\n%s", cause, script)
}
