package server

import (
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func checkID(id string) error {
	if _, err := txnid.Parse(id); err != nil {
		return reason.New(reason.InvalidID, "use UUIDv7 ids (RFC 9562), in lower case", "%.60q: %v", id, err).About("id")
	}
	return nil
}

func parseShard(text string) (uint32, error) {
	shard, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, reason.InField(reason.New(reason.InvalidField, "specify a shard number; GET /v1/cluster lists them",
			"%.40q is not a valid shard number", text), "shard")
	}
	return uint32(shard), nil
}

// checkPageSize validates the page size of a list request. 0 means the default.
func (l *Limits) checkPageSize(size int) error {
	if size < 0 || size > l.MaxPageSize {
		return reason.InField(reason.New(reason.InvalidField, "1 to "+strconv.Itoa(l.MaxPageSize), "%d is out of range", size), "page_size")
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
