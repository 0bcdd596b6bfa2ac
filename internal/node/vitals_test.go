package node

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func (a *agency) metric(series string) float64 {
	a.Helper()
	return testkit.Metric(a, testkit.Get(a, a.m.URL()+"/metrics"), "assent_"+series)
}

func (a *agency) shows(series, want string) {
	a.Helper()
	a.await(series+" "+want, func() any { return series + " " + strconv.FormatFloat(a.metric(series), 'f', -1, 64) })
}

// exports waits until the metrics have a service's finding, or no longer have it.
func (a *agency) exports(kind, service string, want bool) {
	a.Helper()
	a.await(strconv.FormatBool(want), func() any {
		_, found := testkit.LookupMetric(testkit.Get(a, a.m.URL()+"/metrics"), "assent_finding", `kind="`+kind+`"`, `service="`+service+`"`)
		return found
	})
}

// Only the service that has not acknowledged is blamed, by its oldest decision.
func TestInDoubtIsAttributedToTheUnacknowledgedService(t *testing.T) {
	a := newAgency(t)
	a.fail("/car", 422)
	a.fail("/cancel", 500)
	var ids []string
	for range 3 {
		ids = append(ids, a.submit(pay, book, car))
		a.reaches(ids[len(ids)-1], "aborting ACTION_REFUSED: rolled_back stuck refused")
	}
	a.exports("undo_stuck", "hotel", true)
	a.await("true", func() any { return a.metric(`service_in_doubt_age_seconds{service="hotel"}`) > 0 })
	a.shows(`service_in_doubt{service="hotel"}`, "3")
	a.shows(`service_in_doubt{service="bank"}`, "0")
	a.post("/"+ids[0]+"/branches/2:settle", `{"outcome":"undone","reason":"seen"}`)
	oldest, _ := a.m.Transaction(t.Context(), ids[1])
	if s, err := a.m.Service(t.Context(), "hotel"); err != nil || s.Health.InDoubt != 2 || !s.Health.InDoubtSince.Equal(oldest.Decided) {
		t.Errorf("%+v, %v; want 2 since %v", s.Health, err, oldest.Decided)
	}
	a.fail("/cancel", 0)
	for _, series := range []string{"in_doubt{", "in_doubt_age_seconds{"} {
		a.shows("service_"+series+`service="hotel"}`, "0")
	}
	a.exports("undo_stuck", "hotel", false)

	a.fail("/commit", 401)
	a.submit(pay, book)
	a.exports("service_refusing", "bank", true)
	a.shows(`service_in_doubt{service="bank"}`, "1")
}

func TestVitalsReportLimitsUsageAndBackupTime(t *testing.T) {
	a := newAgency(t, func(c *shard.Config) { c.MaxOutboxActions, c.MaxKeyWaiters = 1, 7 })
	const full = `overload_refusals_total{reason="OUTBOX_FULL"}`
	for series, want := range map[string]string{"shards": "2", "shards_without_leader": "0", "backup_timestamp_seconds": "0", "unprotected": "0", "lock_queue_limit": "7", full: "0"} {
		a.shows(series, want)
	}
	later := func() string {
		return `{"id":"` + driver.NewID().WithHome(0, 2).String() + `",` + operations(mail+`,"delay":"1h"`) + `}`
	}
	a.post("", later())
	a.refused("OUTBOX_FULL", transactions, later())
	a.shows(full, "1")
	a.shows(`service_outbox_actions{service="hotel"}`, "1")
	a.submit(pay, book)
	a.send("GET /v1/backup", "")

	list, err := a.m.Vitals(t.Context())
	if err != nil || len(list) != 1 {
		t.Fatal(list, err)
	}
	v := list[0]
	for what, ok := range map[string]bool{
		"shards":   v.Responded && len(v.Shards) == 2 && v.Shards[0].Leading && v.Shards[0].Applied > 0,
		"refusals": len(v.Rejections) == 1 && v.Rejections["OUTBOX_FULL"] == 1,
		"keys":     v.NoKeys["bank"] == 1,
		"log":      v.LogWrites > 0 && v.LogLatency > 0,
		"disk":     v.Disk.Free > 0 && v.Disk.Free <= v.Disk.Size && a.metric("disk_free_bytes") > 0,
		"backup":   v.Backup.After(v.Started) && int64(a.metric("backup_timestamp_seconds")) == v.Backup.Unix(),
	} {
		if !ok {
			t.Errorf("%s: %+v", what, v)
		}
	}
}

func TestListFiltersByAgeAndAbortReason(t *testing.T) {
	a := newAgency(t)
	a.fail("/car", 422)
	var all, refused []string
	for range 4 {
		refused = append(refused, a.post("", `{"wait":"completed",`+operations(car)+`}`).ID)
		all = append(all, a.post("", `{"wait":"completed",`+operations(book)+`}`).ID)
	}
	neverBegun := driver.NewID().String()
	if _, err := a.m.Rollback(t.Context(), neverBegun); err != nil {
		t.Fatal(err)
	}
	for q, want := range map[wire.ListQuery][]string{
		{Reason: "ACTION_REFUSED"}: refused,
		{Reason: "ACTION_REFUSED", Newest: true, Service: "hotel", OlderThan: 1}: refused,
		{Reason: "ACTION_REFUSED", State: "committed"}:                           nil,
		{Reason: "CLIENT_ROLLBACK"}:                                              {neverBegun},
		{OlderThan: 1}:                                                           slices.Concat(all, refused, []string{neverBegun}),
		{OlderThan: time.Hour}:                                                   nil,
	} {
		var got []string
		for q.PageSize = 1; ; {
			page, err := a.m.Transactions(t.Context(), q)
			if err != nil {
				t.Fatal(err)
			}
			for _, v := range page.Transactions {
				got = append(got, v.ID)
			}
			if q.PageToken = page.NextPageToken; q.PageToken == "" {
				break
			}
		}
		if slices.Sort(want); q.Newest {
			slices.Reverse(want)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%+v lists %q, want %q", q, got, want)
		}
	}
}
