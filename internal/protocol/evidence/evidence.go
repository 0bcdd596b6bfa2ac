// Package evidence defines the extension of the status call with which the coordinator finds lost commits. It rests
// on one invariant: every committed branch at or above a database's own watermark has a record there.
package evidence

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
)

// Limits of one call.
const (
	MaxBranches = 500
	MaxMarks    = 500
	MaxRunBytes = 64

	MaxOperationsBytes = 512 << 10
)

// Request is the member "verify" of a status call. Without branches, it only requests the run and the watermarks.
type Request struct {
	Branches []Branch `json:"branches,omitempty"`
	// MarksAfter, if set, requests the next marks after this id. Only an agent that checks local commits gets it.
	MarksAfter string `json:"marks_after,omitempty"`
	// Operations also requests the payloads of the branches, for an operator who has to reverse them.
	Operations bool `json:"operations,omitempty"`
	// JointBranches requests Report.JointBranches or Report.JointXIDs.
	JointBranches bool `json:"joint_branches,omitempty"`
	// JointMarkBefore, if set, is an id, and requests Report.JointMark.
	JointMarkBefore string `json:"joint_mark_before,omitempty"`
}

// LocalCommit is the branch number that stands for a transaction's local commit. Real branches start at 1.
const LocalCommit = 0

// Branch identifies a branch whose outcome is requested.
type Branch struct {
	Transaction string `json:"transaction"`
	Branch      uint32 `json:"branch"`
}

// Report is the member "verify" of the response. All of it comes from one run of one server.
type Report struct {
	// Run is the same for all instances on one server. It changes whenever the data may have gone back in time.
	Run string `json:"run"`
	// Outcomes has the status of each requested branch.
	Outcomes []string `json:"outcomes,omitempty"`
	// Operations has the payloads of each requested branch, or none for a branch whose payloads are not stored or do not fit.
	Operations [][]json.RawMessage `json:"operations,omitempty"`
	// Watermarks were read after the outcomes, so they cover every record that had been deleted.
	Watermarks []Watermark `json:"watermarks,omitempty"`
	// Marks are in the order of their ids. The list is empty at their end, and nil if the agent does not know MarksAfter.
	Marks []Mark `json:"marks,omitzero"`
	// JointBranches has the names of all prepared branches of joint commits; see joint.ListFunc. It is nil if the agent cannot
	// list them, which must never count as an empty list.
	JointBranches []string `json:"joint_branches,omitzero"`
	// JointXIDs replaces JointBranches on MySQL. It is a field of its own, because nodes of 0.16.0 drop the names that they
	// cannot parse. They would take a list of XIDs for an empty list.
	JointXIDs []string `json:"joint_xids,omitzero"`
	// JointDenied replaces JointXIDs if the database may have such branches, and the agent has lost the privilege to list them.
	JointDenied bool `json:"joint_denied,omitempty"`
	// JointMark is the id of the newest joint commit or probe before JointMarkBefore that the service has decided, if any remains.
	JointMark string `json:"joint_mark,omitempty"`
	// UsesJointCommits means that the instance has seen a joint commit or a probe.
	UsesJointCommits bool `json:"uses_joint_commits,omitempty"`
	// File travels here because this is the one call that every instance gets regularly.
	File OperationsFile `json:"operations_file,omitzero"`
	// LocalCommitsOff likewise says why an agent cannot check local commits, if its database has had marks.
	LocalCommitsOff string `json:"local_commits_off,omitempty"`
	// Pool likewise describes an SQL agent's connections.
	Pool Pool `json:"pool,omitzero"`
}

// Pool is an instance's share of a database server's connections. It is zero if the instance connects through a pooler.
type Pool struct {
	Server      string `json:"server"` // the same for all databases on one server, unlike Report.Run
	Size        int    `json:"size"`
	ServerLimit int    `json:"server_limit"`
}

// OperationsFile is the state of an agent's operations file. It is zero if the instance has none.
type OperationsFile struct {
	Digest string `json:"digest,omitempty"` // of the statements in effect
	Error  string `json:"error,omitempty"`  // why the file on disk cannot be loaded

	// These describe the operations that the instance has disabled, or for which its role lacks a privilege.
	FailingCount int      `json:"failing_count,omitempty"`
	Failing      []string `json:"failing,omitempty"`       // the first MaxFailing names, in order
	FailingCause string   `json:"failing_cause,omitempty"` // for the first
}

// MaxFailing limits OperationsFile.Failing.
const MaxFailing = 16

// WithFile returns a Source that adds the state of a file to the reports of resource, which must embed a Source.
func WithFile(resource any, file func() OperationsFile) Source {
	read := Of(resource)
	return NewSource(func(ctx context.Context, identity string, r Request) (Report, error) {
		report, err := read(ctx, identity, r)
		report.File = file()
		return report, err
	})
}

// Mark is the row of a local transaction that has committed.
type Mark struct {
	Transaction string `json:"transaction"`
	Scope       string `json:"scope"`
}

// Watermark is a stored forgotten_below.
type Watermark struct {
	Shard  uint32 `json:"shard"`
	Shards uint32 `json:"shards"`
	Below  string `json:"below"`
}

// ReadFunc responds to a Request that is meant for the data with the given identity.
type ReadFunc func(ctx context.Context, identity string, r Request) (Report, error)

// Source is embedded by a participant.Resource that responds to a Request. It adds nothing to the resource's API.
type Source struct{ read ReadFunc }

// NewSource returns a Source that calls read.
func NewSource(read ReadFunc) Source { return Source{read} }

func (s Source) reader() ReadFunc { return s.read }

// Of returns the function of the Source that a resource embeds, or nil.
func Of(resource any) ReadFunc {
	if s, ok := resource.(interface{ reader() ReadFunc }); ok {
		return s.reader()
	}
	return nil
}

// ErrUnverified means that no record was deleted, because the coordinator has not verified the server's run.
var ErrUnverified = errors.New("the coordinator has not verified this run of the server")

// RunOf returns a short name for a server's description of its run. The name travels with every call.
func RunOf(description string) string {
	sum := sha256.Sum256([]byte(description))
	return hex.EncodeToString(sum[:8])
}
