package agent

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/protocol/zone"
	"github.com/assent-tx/assent/participant"
)

// Settings holds all settings of an agent, from flags or a file: those common to all agents, and those of its
// backend. A flag with the tag "only" exists only for some kinds of agent; see Kind.HasFlag.
type Settings struct {
	Service string `required:"" placeholder:"NAME" help:"Service name to register under."`

	Database Opener `embed:""`

	Listen      string   `default:"127.0.0.1:0" placeholder:"ADDR" help:"Address to listen on for the coordinator's calls, /healthz and /metrics (default: a free port on loopback)."`
	Advertise   string   `placeholder:"URL" help:"Base URL at which the coordinator reaches the agent, if it differs from --listen."`
	AllowHost   []string `placeholder:"NAME" help:"Host name to accept from a local proxy when --listen is on loopback, if it differs from that of --advertise; repeatable. *.NAME matches all subdomains; * matches any name."`
	Coordinator string   `placeholder:"URL" help:"Coordinator to register with; separate multiple nodes with commas (default: ASSENT_ENDPOINTS, ASSENT_ENDPOINTS_FILE, ASSENT_URL, else http://127.0.0.1:7070)."`

	Credentials discovery.Credentials `embed:"" group:"security"`
	Protection
	// OwnNode replaces Coordinator and Credentials when the agent runs in a node's process.
	OwnNode *discovery.Config `kong:"-" json:"-"`
	// FinishOnly is set by the commands that end branches, and begin none.
	FinishOnly bool `kong:"-" json:"-"`
	// JointMarksInterval replaces the time between rounds of deleting the marks of joint commits. Only tests set it.
	JointMarksInterval time.Duration `kong:"-" json:"-"`
	// JointInterval is the time between two listings of the branches of joint commits. Only tests set it.
	JointInterval time.Duration `kong:"-" json:"-"`

	Instance       string        `group:"registration" placeholder:"NAME" help:"Name of this instance, among the agents that serve the same service (default: the host and port at which it is reached)."`
	Zone           string        `group:"registration" env:"ASSENT_ZONE" placeholder:"NAME" help:"Zone in which this agent runs. A node prefers the healthy instances in its own zone (default: inside a node, the node's)."`
	RequireKeys    bool          `group:"registration" only:"branches" help:"Reject operations that declare no lock key."`
	MaxInFlight    int           `group:"registration" default:"64" help:"Maximum number of concurrent calls from the coordinator."`
	NoBatch        bool          `group:"registration" help:"Receive each call in a request of its own, instead of several in one."`
	PrepareTimeout time.Duration `group:"registration" only:"branches" default:"3s" help:"Timeout for one prepare attempt."`
	FinishTimeout  time.Duration `group:"registration" only:"branches" default:"0" help:"Timeout for one commit or rollback attempt (default: the coordinator's --finish-timeout)."`
	ActionTimeout  time.Duration `group:"registration" only:"actions" default:"10s" help:"Timeout for one attempt of an action."`

	LockPartitions     uint32 `group:"registration" only:"branches" placeholder:"N" help:"Number of shards that the service's locks are spread over (default: the registered number, or 1)."`
	LockPartitionDepth uint32 `group:"registration" only:"branches" placeholder:"N" help:"Number of leading segments of a key that select its shard: 1 keeps a table's locks together, and 2 spreads its rows (default: the registered depth, or 1)."`

	SweepInterval time.Duration `group:"orphans" only:"branches" default:"30s" help:"Interval between sweeps for orphaned prepared transactions."`
	OrphanAfter   time.Duration `group:"orphans" only:"branches" default:"1m" help:"Age at which a prepared transaction is checked with the coordinator."`
	WarnAfter     time.Duration `group:"orphans" only:"branches" default:"5m" help:"Age at which a prepared transaction causes a warning."`
}

var validInstance = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:-]{0,127}$`)

// HasFlag reports whether agents of this kind have a flag, given the value of its tag "only".
func (k *Kind) HasFlag(only string) bool {
	if only == "operations" {
		_, has := k.Settings().(OperationsChecker)
		return has
	}
	return only == "" || (only == "actions") == k.ActionsOnly
}

// Validate rejects settings that can never work. The database's settings have their own Validate.
func (s *Settings) Validate() error {
	if _, _, err := net.SplitHostPort(s.Listen); err != nil && s.Listen != "" {
		return fmt.Errorf("--listen is %q: use host:port, or host:0 for any free port", s.Listen)
	}
	if u, err := url.Parse(s.Advertise); s.Advertise != "" && (err != nil || u.Host == "") {
		return fmt.Errorf("--advertise %q is not a URL with a host", s.Advertise)
	}
	if s.TLSCert != "" && strings.HasPrefix(strings.ToLower(s.Advertise), "http:") {
		return fmt.Errorf("--advertise is %s, but the agent listens with TLS: use https", s.Advertise)
	}
	if s.Instance != "" && !validInstance.MatchString(s.Instance) {
		return fmt.Errorf("--instance is %.140q: use 1 to 128 letters, digits and the characters . _ - :, starting with a letter or digit",
			s.Instance)
	}
	if err := zone.Check(s.Zone); err != nil {
		return fmt.Errorf("--zone: %w", err)
	}
	switch {
	case s.LockPartitions > wire.MaxLockPartitions:
		return fmt.Errorf("--lock-partitions is %d: use at most %d, usually the number of shards", s.LockPartitions, wire.MaxLockPartitions)
	case s.LockPartitionDepth > wire.MaxLockPartitionDepth:
		return fmt.Errorf("--lock-partition-depth is %d: use 1 or 2", s.LockPartitionDepth)
	case s.LockPartitionDepth > 1 && s.LockPartitions == 0:
		return errors.New("--lock-partition-depth alone spreads no locks: also set --lock-partitions, usually to the number of shards")
	}
	return s.Check()
}

// complete returns a copy of the settings with defaults for zero values.
func (s *Settings) complete() (*Settings, error) {
	if s.Service == "" {
		return nil, errors.New("the agent's service has no name")
	}
	c := *s
	fill := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	fill(&c.ActionTimeout, 10*time.Second)
	fill(&c.SweepInterval, 30*time.Second)
	fill(&c.JointInterval, 5*time.Second)
	fill(&c.OrphanAfter, time.Minute)
	fill(&c.WarnAfter, 5*time.Minute)
	if c.MaxInFlight <= 0 {
		c.MaxInFlight = 64
	}
	return &c, nil
}

// limits returns the limits that the registration asks the coordinator to observe.
func (s *Settings) limits() *participant.RegistrationLimits {
	l := &participant.RegistrationLimits{MaxInFlight: s.MaxInFlight}
	if s.PrepareTimeout != 0 {
		l.PrepareTimeout = s.PrepareTimeout.String()
	}
	if s.FinishTimeout != 0 {
		l.FinishTimeout = s.FinishTimeout.String()
	}
	return l
}
