package assent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// On PostgreSQL, each marker is a transaction-local setting.
const markerSetting = "assent.step_"

func setMarker(number int) string { return fmt.Sprintf("SET LOCAL %s%d = on", markerSetting, number) }

func (*postgresBranch) mark(ctx context.Context, conn contextConn, number int, _ bool) error {
	if _, err := conn.ExecContext(ctx, setMarker(number), nil); err != nil {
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

// The rest of this file marks steps on a pool without Connector.

const (
	busyWait     = 5 * time.Second // rows that stay open this long are probably waiting for the step
	minBusyPause = 50 * time.Microsecond
	maxBusyPause = time.Millisecond
	// busyLooks is the number of attempts between two pauses. The connection's lock is mostly handed over just as a query
	// has opened its rows, which may close at once.
	busyLooks = 4
	readWait  = 20 * time.Millisecond // lets the marker of a possible read take the connection's lock, or join its queue
)

// awaitMarker returns once m is no longer pending.
func (s *branchSteps) awaitMarker(ctx context.Context, m *stepMarker) error {
	var waited time.Duration // without the time for which statements run, because those end by themselves
	for pause := minBusyPause; s.tryMarker(ctx, m); pause = min(2*pause, maxBusyPause) {
		start := time.Now()
		if !sleep(ctx, pause) {
			return fmt.Errorf("%w: %w", errRowsStayOpen, ended(ctx))
		}
		if waited += time.Since(start); waited > busyWait {
			return errRowsStayOpen
		}
	}
	return nil
}

// startMarker attempts the marker of a possible read, which must not wait for another goroutine's statement.
func (s *branchSteps) startMarker(ctx context.Context, m *stepMarker) {
	if !s.wrapped {
		ctx, cancel := context.WithTimeout(ctx, readWait)
		defer cancel()
		s.tryMarker(ctx, m)
	}
}

// tryMarker writes m's marker on a plain pool, unless the connection is busy. If ctx ends while a statement holds the
// connection's lock, the attempt goes on in the background.
func (s *branchSteps) tryMarker(ctx context.Context, m *stepMarker) (busy bool) {
	if s.pendingWith(m) == nil {
		return false
	}
	result := make(chan bool, 1)
	go func() { result <- s.writeMarker(m) }()
	select {
	case busy = <-result:
		return busy
	case <-ctx.Done():
		return s.pendingWith(m) != nil
	}
}

// pendingWith returns the pending steps, or nil unless m is among them. None is pending once the function has returned, when
// the connection may serve other work.
func (s *branchSteps) pendingWith(m *stepMarker) []*stepMarker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.pending, m) {
		return nil
	}
	return slices.Clone(s.pending)
}

func (s *branchSteps) writeMarker(m *stepMarker) (busy bool) {
	s.writing.Lock()
	defer s.writing.Unlock()
	steps := s.pendingWith(m)
	if steps == nil {
		return false
	}
	for range busyLooks {
		if busy, err := s.branch.markIfFree(s.ctx, s.markers+1); !busy { // on a plain pool, writing guards markers too
			s.mu.Lock()
			s.noteMarker(steps, err)
			s.mu.Unlock()
			return false
		}
	}
	return true
}

// markIfFree uses Raw, which holds the lock that database/sql takes for every call of the driver. It reaches pgx by reflection,
// so that the client compiles no driver.
func (b *postgresBranch) markIfFree(ctx context.Context, number int) (busy bool, err error) {
	failure := errNeedsConnector
	closed := b.conn.Raw(func(conn any) error {
		pgx := callMethod(reflect.ValueOf(conn).MethodByName("Conn")) // with constant names, the linker can still drop other methods
		pg, ok := callMethod(reflect.ValueOf(pgx).MethodByName("PgConn")).(interface{ IsBusy() bool })
		if !ok {
			return nil
		}
		if busy = pg.IsBusy(); busy {
			failure = nil
		} else if reader, ok := callMethod(reflect.ValueOf(pg).MethodByName("Exec"), ctx, setMarker(number)).(io.Closer); ok {
			// Close reads no result. That would overwrite the columns of an empty result that the application still has open.
			failure = reader.Close()
		}
		return nil // after driver.ErrBadConn, Raw would wait for the end of the transaction
	})
	if err = cmp.Or(closed, failure); err != nil && !errors.Is(err, errNeedsConnector) {
		return false, fmt.Errorf("%w: %w", errStepNotCounted, cmp.Or(ctx.Err(), err))
	}
	return busy, err
}

// callMethod calls a method that has one result. If there is no such method, it returns a value without methods.
func callMethod(method reflect.Value, args ...any) any {
	if !method.IsValid() || method.Type().NumIn() != len(args) || method.Type().NumOut() != 1 {
		return struct{}{}
	}
	values := make([]reflect.Value, len(args))
	for i, arg := range args {
		values[i] = reflect.ValueOf(arg)
	}
	return cmp.Or[any](method.Call(values)[0].Interface(), struct{}{})
}
