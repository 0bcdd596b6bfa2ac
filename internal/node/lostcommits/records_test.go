package lostcommits

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestMissingRecordIsAbsentOnlyAtOrAboveTheWatermark(t *testing.T) {
	id := txnid.Floor(1000)
	below := func(ms uint64) []evidence.Watermark {
		return []evidence.Watermark{{Shards: 1, Below: txnid.Floor(ms).String()}}
	}
	resharded := append(below(999), evidence.Watermark{Shard: 1, Shards: 2, Below: txnid.Floor(1001).String()})
	listed, resolved := txn.Verification{Lost: []txnid.ID{id}}, txn.Verification{Resolved: []txnid.ID{id}}
	for name, c := range map[string]struct {
		reading reading
		service txn.Service
		want    evidence.State
	}{
		"no watermark yet":         {want: evidence.Absent},
		"at the watermark":         {reading: reading{watermarks: below(1000)}, want: evidence.Absent},
		"below it":                 {reading: reading{watermarks: below(1001)}, want: evidence.CleanedUp},
		"below an assumed one":     {reading: reading{watermarks: below(1001), assumed: true}, want: evidence.Unverifiable},
		"below another shard's":    {reading: reading{watermarks: resharded}, want: evidence.Unverifiable},
		"not reported":             {reading: reading{unread: true}, want: evidence.Unverifiable},
		"before the registration":  {service: txn.Service{RegisteredMs: 2000}, want: evidence.Unverifiable},
		"listed":                   {service: txn.Service{Verification: listed}, want: evidence.Absent},
		"listed, and since passed": {reading{watermarks: below(1001)}, txn.Service{Verification: listed}, evidence.Lost},
		"listed, but there":        {reading{outcome: rm.OutcomeCommitted}, txn.Service{Verification: listed}, evidence.Committed},
		"resolved, and passed":     {reading{watermarks: below(1001)}, txn.Service{Verification: resolved}, evidence.Resolved},
	} {
		if got := stateOf(&c.service, RecordRef{ID: id, Decided: unixMs(1000)}, c.reading); got != c.want {
			t.Errorf("%s: the record is %s, want %s", name, got, c.want)
		}
	}
}

func TestCleanUpProvesAnOutcomeOnlyIfItStoppedWhenTheTransactionWasListed(t *testing.T) {
	for _, c := range []struct {
		listedAgo, watermarkAgo time.Duration
		want                    evidence.State
	}{
		{time.Hour, 2 * time.Hour, evidence.CleanedUp},
		{time.Hour, time.Minute, evidence.Unverifiable},
		{RecoveryTime, RecoveryTime + time.Hour, evidence.Unverifiable},
	} {
		below := txnid.Floor(uint64(time.Now().Add(-c.watermarkAgo).UnixMilli()))
		r := reading{watermarks: []evidence.Watermark{{Shards: 1, Below: below.String()}}}
		if got := stateOf(&txn.Service{}, RecordRef{ID: txnid.Floor(1000), Listed: time.Now().Add(-c.listedAgo)}, r); got != c.want {
			t.Errorf("%+v: the record is %s", c, got)
		}
	}
}
