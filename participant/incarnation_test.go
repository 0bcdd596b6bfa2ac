package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

const (
	eraCluster     = "00112233445566778899aabbccddeeff"
	strangeCluster = "ff112233445566777e577e577e577e57" // a test cluster, which the binding admits
)

// asOf sets a call's cluster and incarnation.
func asOf(c *participant.Call, cluster, incarnation string) *participant.Call {
	c.Cluster, c.Token = cluster, incarnation+"-0000000000000001-0000000000000001"
	return c
}

// Once a restored cluster has called, all calls from the cluster that it replaces are
// rejected, both by that process and by processes that get their first call later.
func TestOlderIncarnationIsRejected(t *testing.T) {
	ctx := t.Context()
	file := ledgerFile(t)
	db := openLedger(t, file)
	p := start(t, db, with(handler{}))
	prepare := func(p *participant.Participant, incarnation string) error {
		_, err := p.Prepare(ctx, asOf(prepareCall(id(1000), `1`), eraCluster, incarnation))
		return err
	}
	if err := prepare(p, "00000001"); err != nil {
		t.Fatal(err)
	}
	before := id(2000)
	if _, err := p.Prepare(ctx, asOf(prepareCall(before, `1`), eraCluster, "00000001")); err != nil {
		t.Fatal(err)
	}
	for _, incarnation := range []string{"00000002", "00000010", "00000010"} {
		if err := prepare(p, incarnation); err != nil {
			t.Fatal(incarnation, err)
		}
	}
	q := start(t, openLedger(t, file), with(handler{}))
	for what, p := range map[string]*participant.Participant{"the process that heard it": p, "another process": q} {
		for _, incarnation := range []string{"00000001", "00000002", "0000000f"} {
			if err := prepare(p, incarnation); !errors.Is(err, participant.ErrStale) || !strings.Contains(err.Error(), "00000010") {
				t.Errorf("%s: prepare of %s: %v", what, incarnation, err)
			}
		}
		for _, phase := range []participant.Phase{participant.PhaseCommit, participant.PhaseRollback} {
			if o, err := p.Finish(ctx, asOf(finishCall(before, phase), eraCluster, "00000001")); !errors.Is(err, participant.ErrStale) {
				t.Errorf("%s: %s: outcome = %s, %v; want ErrStale", what, phase, o, err)
			}
		}
		if o, err := p.Status(ctx, finishCall(before, participant.PhaseStatus)); o != participant.OutcomePrepared || err != nil {
			t.Errorf("%s: status = %s, %v; want prepared", what, o, err)
		}
		// Other clusters, and tokens that no coordinator issued, are unaffected.
		if _, err := p.Prepare(ctx, asOf(prepareCall(id(3000), `1`), strangeCluster, "00000001")); err != nil {
			t.Error(what, err)
		}
		for _, token := range []string{"", "1", "000001-1", "0000000G-1", "00000001"} {
			c := prepareCall(id(4000), `1`)
			c.Cluster, c.Token = eraCluster, token
			if _, err := p.Prepare(ctx, c); err != nil {
				t.Errorf("%s: token %q: %v", what, token, err)
			}
		}
	}
	// The new incarnation can finish a branch that the old one prepared.
	if o, err := p.Finish(ctx, asOf(finishCall(before, participant.PhaseRollback), eraCluster, "00000010")); o != participant.OutcomeRolledBack || err != nil {
		t.Error(o, err)
	}
}

func TestPrepareOfARestoredClusterFencesOlderActions(t *testing.T) {
	p := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) {
		c.Handler = handler{}
		c.Actions = map[string]participant.Action{"notify": {
			Do: func(context.Context, *sql.Tx, json.RawMessage) (json.RawMessage, error) { return nil, nil },
		}}
	})
	do := func() error {
		c := asOf(prepareCall(id(1000), `1`), eraCluster, "00000001")
		c.Phase, c.Action = participant.PhaseDo, "notify"
		_, err := participant.ActionsOf(p).Do(t.Context(), c)
		return err
	}
	if err := do(); err != nil {
		t.Fatal(err)
	}
	testkit.Value(p.Prepare(t.Context(), asOf(prepareCall(id(2000), `1`), eraCluster, "00000002")))(t)
	if err := do(); !errors.Is(err, participant.ErrStale) {
		t.Errorf("an action of the replaced incarnation: error = %v, want ErrStale", err)
	}
}

func TestFirstActionAndFirstPrepareEachReadTheStoredIncarnation(t *testing.T) {
	configure := func(c *participant.Config) {
		c.Handler = handler{}
		c.Actions = map[string]participant.Action{"notify": {
			Do: func(context.Context, *sql.Tx, json.RawMessage) (json.RawMessage, error) { return nil, nil },
		}}
	}
	send := func(p *participant.Participant, action bool, incarnation string) (err error) {
		c := asOf(prepareCall(id(1000), `1`), eraCluster, incarnation)
		if action {
			c.Phase, c.Action = participant.PhaseDo, "notify"
			_, err = participant.ActionsOf(p).Do(t.Context(), c)
		} else {
			_, err = p.Prepare(t.Context(), c)
		}
		return err
	}
	for _, action := range []bool{true, false} {
		file := ledgerFile(t)
		p, other := start(t, openLedger(t, file), configure), start(t, openLedger(t, file), configure)
		if err := errors.Join(send(p, !action, "00000001"), send(other, false, "00000002")); err != nil {
			t.Fatal(err)
		}
		if err := send(p, action, "00000001"); !errors.Is(err, participant.ErrStale) {
			t.Errorf("action %t: error = %v, want ErrStale", action, err)
		}
	}
}
