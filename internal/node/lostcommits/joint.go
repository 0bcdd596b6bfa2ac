package lostcommits

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// jointNoticeTime is how long a change of server is reported for the sake of joint commits. Nothing shows whether any was lost.
const jointNoticeTime = time.Hour

const jointWarningStart = "Lost joint commits cannot be listed. Check those that were made "

var (
	errCannotListJoint = errors.New("no instance of its agent supports joint commits")
	errUnknownXID      = errors.New("its agent lists an XID that this node cannot read")
)

// ErrJointDenied means that a database responds, and may have branches that its agent can neither list nor end.
var ErrJointDenied = errors.New("its agent has lost the privilege XA_RECOVER_ADMIN")

// ListJointBranches returns the prepared branches of joint commits in a service's database, as joint.ListFunc describes. Any
// node may call it.
func (v *Verifier) ListJointBranches(ctx context.Context, service *txn.Service) (names []joint.Name, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	reports, err := v.readAtOnce(ctx, service, CheckingInstances(service), evidence.Request{JointBranches: true})
	switch {
	case len(reports) == 0 && err != nil:
		return nil, err
	case slices.ContainsFunc(reports, func(r evidence.Report) bool { return r.Run != reports[0].Run }):
		return nil, errSplit
	}
	at := slices.IndexFunc(reports, func(r evidence.Report) bool { return r.JointBranches != nil || r.JointXIDs != nil })
	if at < 0 {
		if slices.ContainsFunc(reports, func(r evidence.Report) bool { return r.JointDenied }) {
			return nil, ErrJointDenied
		}
		return nil, errCannotListJoint
	}
	for _, gid := range reports[at].JointBranches {
		if name, valid := joint.ParseName(gid); valid { // no agent ends any other name, so it needs no mark
			names = append(names, name)
		}
	}
	for _, data := range reports[at].JointXIDs {
		xid, valid := joint.ParseXID(data)
		if !valid { // the agent has parsed it, and may end its branch
			return nil, errUnknownXID
		}
		names = append(names, xid.Name)
	}
	return names, nil
}

// jointWatch finds the time in which a database may have lost joint commits. They leave no history to compare it with.
type jointWatch struct {
	used bool
	run  string
	seen time.Time // when run was last reported

	// The agent knows that its service has joint commits only from a mark or a probe. After a restore, both may be missing until
	// the application starts. A change of server waits here until then.
	unreported serverChange

	changed time.Time // when the latest change of server was reported
	from    time.Time // the start of the time to check; zero if it is not known
	warning string    // about that change
}

// serverChange covers one or more changes of a service's server. The zero value means none.
type serverChange struct {
	lastSeen time.Time // when the first of the earlier runs was last reported; zero if it is not known
	found    time.Time // when the latest change was found
}

// watchJoint notes the one server that a service's instances use, and reports a change once the service has joint commits.
func (v *Verifier) watchJoint(ctx context.Context, service *txn.Service, on *server, w *jointWatch) {
	if on.Run == "" {
		return
	}
	previous, now := w.run, time.Now()
	if verified := service.Verification.Run; previous == "" && !StopsCleanup(verified) { // this leader is new
		previous = verified
	}
	if previous != "" && previous != on.Run {
		if w.unreported.found.IsZero() {
			w.unreported.lastSeen = w.seen
		}
		w.unreported.found = now
	}
	w.used, w.run, w.seen = w.used || on.UsesJointCommits, on.Run, now
	if w.used && !w.unreported.found.IsZero() {
		v.reportJoint(ctx, service, on, w)
	}
}

// reportJoint warns of w.unreported. The newest mark from before the change shows how far the server's data reaches: every
// database gets a probe's mark each minute.
func (v *Verifier) reportJoint(ctx context.Context, service *txn.Service, on *server, w *jointWatch) {
	from := v.newestJointMark(ctx, service, on, w.unreported.lastSeen)
	if !w.isRecent() || from.Before(w.from) { // otherwise one warning covers both changes
		w.from = from
	}
	span := "before " + w.unreported.found.Add(time.Second).UTC().Format(time.RFC3339)
	if !w.from.IsZero() {
		span = "after " + w.from.UTC().Format(time.RFC3339) + " and " + span
	}
	w.changed, w.warning, w.unreported = w.seen, jointWarningStart+span+".", serverChange{}
	v.log.Warn("a database that takes part in joint commits has restarted or changed its server: "+
		"if it may have lost commits, check those "+span, "service", service.Name)
}

func (w *jointWatch) isRecent() bool { return time.Since(w.changed) < jointNoticeTime }

func (w *jointWatch) recentWarning() string {
	if !w.isRecent() {
		return ""
	}
	return w.warning
}

// jointWarningIn returns the warning that a stored caveat has, or "".
func jointWarningIn(caveat string) string {
	for sentence := range strings.SplitSeq(caveat, "\n") {
		if strings.HasPrefix(sentence, jointWarningStart) {
			return sentence
		}
	}
	return ""
}

// newestJointMark returns the time of the newest joint commit or probe that the server has from before a time, or zero.
func (v *Verifier) newestJointMark(ctx context.Context, service *txn.Service, on *server, before time.Time) time.Time {
	if before.IsZero() {
		return time.Time{}
	}
	q := evidence.Request{JointMarkBefore: txnid.Floor(uint64(before.UnixMilli())).String()}
	report, _ := readEvidence(ctx, v.coordinator, service, on.instances, q) // without it, the time span has no start
	id, err := txnid.Parse(report.JointMark)
	if err != nil {
		return time.Time{}
	}
	return unixMs(id.UnixMs())
}
