package participant

import (
	"context"
	"fmt"
	"net/http"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/serve"
)

// evidenceSource is an alias, so that embedding it in a struct adds no exported field.
type evidenceSource = evidence.Source

// readEvidence lets the coordinator find the commits that the database has lost in a failover or a restore.
func (p *Participant) readEvidence(ctx context.Context, identity string, r evidence.Request) (evidence.Report, error) {
	if err := p.checkIdentity(&Call{Identity: identity}); err != nil {
		return evidence.Report{}, err
	}
	ctx = p.mayOverflow(ctx, PhaseStatus)
	report, err := p.branches.Evidence(ctx, r)
	if err == nil {
		err = p.addJointEvidence(ctx, r, &report)
	}
	return report, err
}

// checkEvidenceRequest validates the field verify of a status call. A nil request is valid.
func checkEvidenceRequest(r *evidence.Request) error {
	if r == nil {
		return nil
	}
	if len(r.Branches) > evidence.MaxBranches {
		return fmt.Errorf("verify.branches: %d, more than the limit of %d", len(r.Branches), evidence.MaxBranches)
	}
	for i, b := range r.Branches {
		if !protocol.ValidID(b.Transaction) {
			return fmt.Errorf("verify.branches[%d].transaction: not a lowercase UUIDv7", i)
		}
	}
	return nil
}

func (h *binding) serveEvidence(ctx context.Context, w http.ResponseWriter, c *Call, read evidence.ReadFunc) {
	report, err := read(ctx, c.Identity, *c.verify)
	if err != nil {
		h.writeError(w, string(c.Phase), nil, err)
		return
	}
	serve.Reply(w, http.StatusOK, struct {
		Verify evidence.Report `json:"verify"`
	}{report})
}
