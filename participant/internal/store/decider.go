package store

import (
	"bytes"
	"strings"
)

// A branch of a transaction with decided_by stores the name of the deciding service. The tables' columns never change,
// so each kind of branch stores the name in a place that older versions ignore:
//
//	a reservation                       the first member of its record's first operation
//	an XA transaction                   the column reason of its row
//	a PostgreSQL prepared transaction   advisory locks, since its row cannot be read; see package postgres
//
// The row of a Handler's branch has no such place.

const (
	deciderMember = `[{"decided_by":"`
	deciderReason = "decided by "

	// recordHead selects enough of a row's operations for DeciderOfRecord.
	recordHead = `substr(operations, 1, 128)`
)

// RecordWithDecider returns a reservation's record with the name of its deciding service, which may be empty.
func RecordWithDecider(record []byte, service string) string {
	if service == "" || !bytes.HasPrefix(record, []byte(`[{"`)) {
		return string(record)
	}
	return deciderMember + service + `",` + string(record[len(`[{`):])
}

// DeciderOfRecord returns the deciding service in the beginning of a row's operations, or "".
func DeciderOfRecord(head []byte) string {
	rest, named := bytes.CutPrefix(head, []byte("[ "+RecordPrefix+deciderMember))
	if !named {
		return ""
	}
	service, _, _ := bytes.Cut(rest, []byte(`"`))
	return string(service)
}

// DeciderOfReason returns the deciding service in the column reason, or "".
func DeciderOfReason(reason string) string {
	if service, named := strings.CutPrefix(reason, deciderReason); named {
		return service
	}
	return ""
}
