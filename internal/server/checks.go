package server

import (
	"time"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/txnid"
	"github.com/assent-tx/assent/internal/wire"
)

func checkID(id string) error {
	if _, err := txnid.Parse(id); err != nil {
		return reason.New(reason.InvalidID, "use UUIDv7 ids (RFC 9562), in lower case", "%.60q: %v", id, err).About("id")
	}
	return nil
}

// within validates the range of an optional duration. It returns 0 if the duration is absent.
func within(d rest.Duration, field string, least, most time.Duration) (time.Duration, error) {
	if !d.Set {
		return 0, nil
	}
	return d.Duration, wire.CheckDuration(d.Duration, field, least, most)
}
