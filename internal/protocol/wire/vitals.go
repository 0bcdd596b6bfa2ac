package wire

import (
	"time"

	"github.com/assent-tx/assent/internal/protocol/problem"
)

// RecentWindow is the period that the counts in Vitals cover. The actual window is between five sixths of it
// and all of it.
const RecentWindow = time.Minute

// SlowLogWrite is the duration above which a synced write to the log counts as slow.
const SlowLogWrite = 100 * time.Millisecond

// AcceptDivergedCommand begins the way back for a shard in which every replica is set aside, and AcceptDivergedHint describes it.
const (
	AcceptDivergedCommand = "assent backup --data DIR --accept-diverged --out FILE"
	AcceptDivergedHint    = "stop all nodes, run '" + AcceptDivergedCommand + "', and restore that file into a new directory; " +
		"but if this is a standalone node's first start after an upgrade, first try a rollback (docs/guides/upgrade.md#roll-back)"
)

// Vitals are the health indicators that only a member itself can report.
type Vitals struct {
	Member string `json:"Member"` // same as Member.ID
	Name   string `json:"Name"`

	// These fields are set even if the member did not respond.
	Shards   []ReplicaVitals `json:"Shards"`   // as last reported
	Heard    time.Time       `json:"Heard"`    // time of that report; zero if none since the requesting node started
	DiskLow  bool            `json:"DiskLow"`  // it rejects new transactions
	Diverged bool            `json:"Diverged"` // a replica has contradicted a logged hash; stays set until removal, even after a restart
	Backup   time.Time       `json:"Backup"`   // time of the cluster's latest completely read backup; zero if none

	Impairment *Impairment `json:"Impairment,omitzero"` // nil if it has none; also set without a response
	// DirectoryGone means that it runs, but its replicas have stopped and exist only in its memory. It is likewise always set.
	DirectoryGone bool `json:"DirectoryGone,omitzero"`

	// Responded is false if the member is down or too slow. The fields below
	// are then zero.
	Responded bool      `json:"Answered"`
	Started   time.Time `json:"Started"`
	Clock     time.Time `json:"Clock,omitzero"` // its wall time when it responded

	LogWrites    int            `json:"LogWrites"`  // recent synced writes
	LogLatency   time.Duration  `json:"LogLatency"` // their 99th percentile latency
	Disk         Disk           `json:"Disk"`
	Certificates []Certificate  `json:"Certificates"`
	Unusable     []UnusableFile `json:"Unusable"`
	Exposed      []UnusableFile `json:"Exposed,omitzero"` // world-readable files with secrets; they are used anyway
	// recent API rejections at a limit, by reason: OVERLOADED, OUTBOX_FULL, TOO_MANY_WAITERS
	Rejections map[string]int `json:"Refusals"`
	NoKeys     map[string]int `json:"NoKeys"` // recent operations without keys, by service

	LogWriteTime  time.Duration `json:"LogWriteTime,omitzero"`  // the total duration of LogWrites
	SlowLogWrites int           `json:"SlowLogWrites,omitzero"` // those of LogWrites that took longer than SlowLogWrite

	Presented []PresentedCertificate `json:"Presented,omitzero"` // earliest first; the list is capped

	Overloads []Overload `json:"Overloads,omitzero"` // of the shards that it leads, in no order
	// Queueing has the services inside which its calls have recently queued, with the max_in_flight that would prevent that.
	Queueing map[string]int `json:"Queueing,omitzero"`

	DroppedFields []DroppedFields `json:"DroppedFields,omitzero"` // latest first; the list is capped

	// The findings of the sweep. Only the leader of shard 0 has any. The lists are capped.
	Orphans      []Orphan       `json:"Orphans,omitzero"`
	OrphanCounts map[string]int `json:"OrphanCounts,omitzero"` // total number of orphans, by service
	SweepErrors  []SweepError   `json:"SweepErrors,omitzero"`

	// The leader of shard 0 also verifies the databases of services.
	DatabaseProblems []DatabaseProblem `json:"DatabaseProblems,omitzero"`
	VerifyErrors     []SweepError      `json:"VerifyErrors,omitzero"`

	// The leader of shard 0 also collects the warnings of agents, from the sweep and from probes.
	Problems      []problem.Problem `json:"Problems,omitzero"`      // capped for each kind
	StarvedChecks []string          `json:"StarvedChecks,omitzero"` // services whose checks get no connection from a pooler
	CleanupErrors []SweepError      `json:"CleanupErrors,omitzero"` // services that fail to delete old records

	OversizedPools []ServerPools `json:"OversizedPools,omitzero"` // likewise; they exceed their server's limit

	Obstacles []Obstacle `json:"Obstacles,omitzero"` // of all voters; only the leader of shard 0 has any

	AgentsDown []AgentDown `json:"AgentsDown,omitzero"` // the agents inside the node that are not serving

	RedundantAgents []RedundantAgent `json:"RedundantAgents,omitzero"`

	History *Archive `json:"History,omitzero"` // nil if the member runs a version without history

	Memory Memory `json:"Memory,omitzero"`

	MaxKeyWaiters    int `json:"MaxKeyWaiters"`
	MaxOutboxActions int `json:"MaxOutboxActions"`
}

// ReplicaVitals describes a member's replica of a shard. Its lag is the leader's Applied minus its own.
type ReplicaVitals struct {
	Shard   uint32 `json:"Shard"`
	Leading bool   `json:"Leading"`
	Applied uint64 `json:"Applied"`
	Open    int    `json:"Open"`    // open transactions; set only if the member responded
	Hazards int    `json:"Hazards"` // set only if the member responded

	SetAside bool `json:"SetAside,omitzero"` // the replica has diverged, so it only stores entries and votes
	Disputed bool `json:"Disputed,omitzero"` // the replica leads, and no majority resolves a difference between the voters' states

	// IDsExpiredFor is the minimum time for which the shard will reject ids from the member's clock. Only a leader sets it.
	IDsExpiredFor time.Duration `json:"IDsExpiredFor,omitzero"`
}

// Disk describes the disk that holds the data directory. Sizes are in bytes.
type Disk struct {
	Size    uint64 `json:"Size"` // 0 if unknown
	Free    uint64 `json:"Free"`
	MinFree uint64 `json:"MinFree"` // new transactions are rejected when Free is below this
}

// Certificate describes the first certificate to expire in a chain that is in use, or in a CA file.
type Certificate struct {
	Use     string    `json:"Use"` // api, peer, participant, client-ca, peer-ca or participant-ca
	Expires time.Time `json:"Expires"`
	// Notice is how long before Expires the certificate is reported. 0 means MaxCertificateNotice.
	Notice time.Duration `json:"Notice,omitzero"`
}

// PresentedCertificate is the certificate of a service or a client that is about to expire, or has expired.
type PresentedCertificate struct {
	Use     string    `json:"Use"`              // ServiceCertificate or ClientCertificate
	Holder  string    `json:"Holder"`           // the name of the service, or the client's identity
	Address string    `json:"Address,omitzero"` // of a service
	Expires time.Time `json:"Expires"`
}

// The uses of a PresentedCertificate.
const (
	ServiceCertificate = "service"
	ClientCertificate  = "client"
)

// ClientSQL is the name under which an SQL agent without --allow-sql lists the SQL that it has refused. No declared
// operation can have this name.
const ClientSQL = "client SQL"

// AgentDown is an agent inside a node that has not started and registered.
type AgentDown struct {
	Service string    `json:"Service"`
	Since   time.Time `json:"Since"`
	Error   string    `json:"Error"` // of its latest failed attempt, if any; contains no password
}

// UnusableFile is a configured file that is now unusable, although it was valid when the node started.
type UnusableFile struct {
	Flag string `json:"Flag"`
	Why  string `json:"Why"` // contains no secrets
}

// Overload counts the recent rejections that have one cause.
type Overload struct {
	Cause    string `json:"Cause"`    // the rejection's detail of that name; empty for the fixed limits of a service
	Service  string `json:"Service"`  // may be empty
	Identity string `json:"Identity"` // may be empty
	Rejected int    `json:"Rejected"`
}
