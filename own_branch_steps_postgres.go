package assent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// On PostgreSQL, each marker is a transaction-local setting.
const markerSetting = "assent.step_"

func (*postgresBranch) mark(ctx context.Context, conn contextConn, number int, _ bool) error {
	if _, err := conn.ExecContext(ctx, fmt.Sprintf("SET LOCAL %s%d = on", markerSetting, number), nil); err != nil {
		return fmt.Errorf("%w: %w", errStepNotCounted, err)
	}
	return nil
}

func (b *postgresBranch) lostMarkers(ctx context.Context, numbers []int) (lost []int, err error) {
	query := fmt.Sprintf(`SELECT coalesce(json_agg(n), '[]')::text FROM unnest(%s) n `+
		`WHERE current_setting('%s' || n, true) IS DISTINCT FROM 'on'`, sqlArray(numbers), markerSetting)
	var list []byte
	if err := b.local.QueryRowContext(ctx, query).Scan(&list); err != nil {
		return nil, cmp.Or(explainMisuse(ctx, err), err)
	}
	err = json.Unmarshal(list, &lost)
	return lost, err
}

func sqlArray(numbers []int) string {
	texts := make([]string, len(numbers))
	for i, number := range numbers {
		texts[i] = strconv.Itoa(number)
	}
	return "ARRAY[" + strings.Join(texts, ",") + "]"
}

// checkMarkers returns statements that fail with AS007 unless all these markers have survived.
func checkMarkers(needed []int) string {
	return fmt.Sprintf(`SELECT set_config('assent.steps', count(*)::text, true) FROM unnest(%s) n `+
		`WHERE current_setting('%s' || n, true) = 'on'; CALL assent_v1.check_steps(%d)`, sqlArray(needed), markerSetting, len(needed))
}
