package shard

import (
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// A transaction id contains a timestamp from the clock of the node or client that generated it. The leader compares the
// timestamp with its own clock. The leader's clock may itself be wrong, or differ from the previous leader's clock; see
// package txn.

// IDTimeMs returns the time, in Unix ms, that new ids should carry.
func (s *Shard) IDTimeMs() uint64 { return s.st.IDTimeMs(s.now.WallMs) }

// checkIDTime returns an error if an id has expired or is too far in the future to begin a transaction.
func (s *Shard) checkIDTime(id txnid.ID) *reason.Error {
	if s.st.Expired(id) {
		return rejection(reason.IDExpired, "")
	}
	// Use the later of wall time and log time, because this leader's clock may be slow.
	if now := s.st.LogMsAt(s.now.WallMs); id.UnixMs() > now+s.cfg.MaxIDAheadMs {
		return reason.New(reason.IDFromFuture,
			"check the clocks of the client and the coordinator, or generate ids from the time that the coordinator reports",
			"the id's timestamp is %d ms ahead of the coordinator's clock; at most %d ms are allowed", id.UnixMs()-now, s.cfg.MaxIDAheadMs)
	}
	return nil
}

// TimeDetail is the key in an error's details for the time, in Unix ms, that new ids should carry.
const TimeDetail = "coordinator_time_ms"

// addCoordinatorTime adds the time that new ids should carry, the shard's number and the number of shards to an error
// that rejects an id for its timestamp.
func (s *Shard) addCoordinatorTime(err *reason.Error) {
	if err.Code != reason.IDExpired && err.Code != reason.IDFromFuture {
		return
	}
	if err.Details == nil {
		err.Details = map[string]string{}
	}
	err.Details[TimeDetail] = strconv.FormatUint(s.IDTimeMs(), 10)
	err.Details["shard"] = strconv.FormatUint(uint64(s.cfg.Shard), 10)
	err.Details["shards"] = strconv.FormatUint(uint64(s.cfg.Shards), 10)
}
