package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/core/salvage"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/backup"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/replog"
)

// This file is assent backup --data, which salvages a backup from the directories of stopped nodes.

// A survivor is a stopped node.
type survivor struct {
	*replog.Stopped
	dir    string
	member string

	setAside []uint32 // the shards in which it has diverged
	noted    bool     // some survivor knows that it has diverged
}

// hasDiverged reports whether the survivor's replica of a shard is known to have diverged. Older versions did not record the shard.
func (s survivor) hasDiverged(shard uint32) bool {
	return slices.Contains(s.setAside, shard) || s.noted && len(s.setAside) == 0
}

func (c *backupCmd) salvages() bool { return len(c.Data) > 0 || c.Config != "" }

// salvage writes a backup of the survivors.
func (c *backupCmd) salvage(ctx context.Context, to, warnings io.Writer, dirs []string, settings config.NodeSettings) error {
	var survivors []survivor
	defer func() {
		for _, s := range survivors {
			_ = s.Close() // opened read-only
		}
	}()
	for _, dir := range dirs {
		stopped, err := replog.OpenStopped(dir)
		if err != nil {
			return err
		}
		survivors = append(survivors, survivor{Stopped: stopped, dir: dir, member: stopped.Identity().Member})
	}
	if err := checkSurvivors(survivors); err != nil {
		return err
	}
	if err := readVerdicts(survivors); err != nil {
		return err
	}
	shards, err := c.salvageShards(ctx, survivors)
	if err != nil {
		return err
	}
	if err := c.checkDivergence(shards, warnings); err != nil {
		return err
	}
	id := survivors[0].Identity()
	head := backup.Header{
		Cluster: id.Cluster, Incarnation: id.Incarnation, Shards: uint32(len(shards)), Version: version(), Config: absolutePath(c.Config),
		Authenticated: settings.Identities != "" || slices.ContainsFunc(survivors, func(s survivor) bool { return s.Identity().Authenticated }),
	}
	return writeSalvaged(to, head, shards)
}

// survivorDirs returns the directories to read, and the settings in --config.
func (c *backupCmd) survivorDirs() (dirs []string, settings config.NodeSettings, err error) {
	if c.Config != "" {
		if settings, err = config.ReadNodeSettings(c.Config); err != nil {
			return nil, settings, err
		}
	}
	dirs = c.Data
	if len(dirs) == 0 {
		dirs = []string{settings.Data}
	}
	for _, dir := range dirs {
		if dir == "" {
			return nil, settings, errors.New("specify the directory of a stopped node with --data")
		}
		if isWithin(filepath.Dir(c.Out), dir) {
			return nil, settings, fmt.Errorf("%s is inside %s, which must stay unchanged: specify another file", c.Out, dir)
		}
	}
	return dirs, settings, nil
}

// isWithin reports whether path is the directory dir, or is below it.
func isWithin(path, dir string) bool {
	outer, err := os.Stat(dir)
	if err != nil {
		return false
	}
	for path = absolutePath(path); ; path = filepath.Dir(path) {
		if info, err := os.Stat(path); err == nil && os.SameFile(info, outer) {
			return true
		}
		if path == filepath.Dir(path) {
			return false
		}
	}
}

// checkSurvivors verifies that the directories belong to different members of one cluster.
func checkSurvivors(survivors []survivor) error {
	first := survivors[0].Identity()
	for i, s := range survivors {
		id := s.Identity()
		twin := slices.IndexFunc(survivors[:i], func(o survivor) bool { return o.member == s.member })
		switch {
		case id.Cluster != first.Cluster:
			return fmt.Errorf("%s belongs to cluster %s, but %s to cluster %s: specify directories of one cluster",
				s.dir, id.Cluster, survivors[0].dir, first.Cluster)
		case id.Incarnation != first.Incarnation:
			return fmt.Errorf("%s belongs to incarnation %d, but %s to incarnation %d: specify only those of the latest",
				s.dir, id.Incarnation, survivors[0].dir, first.Incarnation)
		case foundedWith(id) != foundedWith(first):
			return fmt.Errorf("%s has %d shards, but %s has %d: specify directories of one restore",
				s.dir, id.Shards, survivors[0].dir, first.Shards)
		case twin >= 0:
			return fmt.Errorf("%s and %s both belong to member %s: specify only the newer one", survivors[twin].dir, s.dir, s.member)
		}
	}
	return nil
}

// readVerdicts adds to each survivor what the directories record about its divergence.
func readVerdicts(survivors []survivor) error {
	for i, s := range survivors {
		diverged, err := cluster.DivergedMembers(s.dir)
		if err != nil {
			return err
		}
		for j := range survivors {
			survivors[j].noted = survivors[j].noted || slices.Contains(diverged, survivors[j].member)
		}
		if survivors[i].setAside, err = cluster.SetAsideShards(s.dir); err != nil {
			return err
		}
	}
	return nil
}

// checkDivergence rejects a shard that comes from a diverged replica. With --accept-diverged, it only names each such shard.
func (c *backupCmd) checkDivergence(shards []salvagedShard, warnings io.Writer) error {
	for i, s := range shards {
		if s.Diverged == nil && !s.from.hasDiverged(uint32(i)) {
			continue
		}
		problem := fmt.Sprintf("shard %d comes from node %s, whose state has diverged", i, s.from.Identity().Node)
		if !c.AcceptDiverged {
			return fmt.Errorf("%s: leave out %s or, if no healthy replica of the shard is left, pass --accept-diverged", problem, s.from.dir)
		}
		fmt.Fprintf(warnings, "assent: %s; check the open transactions before you release the restored cluster\n", problem)
	}
	return nil
}

// salvagedShard is one shard of the backup.
type salvagedShard struct {
	salvage.Shard
	from survivor
	// members are the survivors that have a replica and are not known to have left the shard.
	members []string
}

// salvageShards returns every shard, or an error that names those that the survivors lack.
func (c *backupCmd) salvageShards(ctx context.Context, survivors []survivor) ([]salvagedShard, error) {
	first, err := salvageFirstShard(survivors)
	if err != nil {
		return nil, err
	}
	shards := []salvagedShard{first}
	for i := uint32(1); i < first.State.Shards(); i++ {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		s, err := salvageShard(survivors, i, 0)
		if err != nil {
			return nil, err
		}
		shards = append(shards, s)
	}
	if err := cmp.Or(ctx.Err(), seedMissingShards(shards, survivors)); err != nil {
		return nil, err
	}
	var missing, former []string
	for i, s := range shards {
		// A node keeps the log of a shard that was moved away, and is not always told of the move.
		if voters := shards[0].Placement[uint32(i)]; i > 0 && voters != nil {
			s.members = slices.DeleteFunc(s.members, func(m string) bool { return !slices.Contains(voters, m) })
		}
		switch {
		case s.LastMs == 0:
			missing = append(missing, strconv.Itoa(i))
		case len(s.members) == 0 && !c.FormerReplicas:
			former = append(former, fmt.Sprintf("%d (until %s)", i, time.UnixMilli(int64(s.LastMs)).UTC().Format(time.RFC3339)))
		}
	}
	var problems []string
	if len(missing) > 0 {
		problems = append(problems, "missing shards: "+strings.Join(missing, ", "))
	}
	if len(former) > 0 {
		problems = append(problems, "shards that were moved away from these nodes: "+strings.Join(former, ", "))
	}
	if len(problems) == 0 {
		return shards, nil
	}
	advice := "Add the directories of other nodes with --data, or restore the latest ordinary backup."
	if len(missing) == 0 {
		advice += " If that is older than these replicas, pass --former-replicas."
	}
	return nil, fmt.Errorf("%s\n%s", strings.Join(problems, "\n"), advice)
}

// salvageShard reads a shard from the replica that Raft would elect. Among equal logs it takes the first that has not diverged.
// The caller knows that the entries up to proven are committed.
func salvageShard(survivors []survivor, shard uint32, proven uint64) (salvagedShard, error) {
	var healthy, diverged []survivor
	for _, node := range survivors {
		if node.hasDiverged(shard) {
			diverged = append(diverged, node)
		} else {
			healthy = append(healthy, node)
		}
	}
	survivors = slices.Concat(healthy, diverged)
	var s salvagedShard
	groups := make([]*replog.StoredGroup, len(survivors))
	replicas := make([]salvage.Replica, len(survivors))
	for i, node := range survivors {
		g, err := node.Group(shard)
		if err != nil {
			return s, err
		}
		groups[i] = g
		replicas[i] = salvage.Replica{
			Member: node.member, Term: g.Term, LastIndex: g.LastIndex, LastTerm: g.LastTerm, Voters: g.Voters, VotersIndex: g.MembersIndex,
		}
		if slices.Contains(g.Voters, node.member) || slices.Contains(g.Learners, node.member) {
			s.members = append(s.members, node.member)
		}
	}
	elected, committed := salvage.Elect(replicas)
	log := groups[elected]
	s.from = survivors[elected]
	for i, other := range groups {
		if index := log.Contradicts(other); index > 0 {
			return s, fmt.Errorf("the logs of shard %d in %s and %s have diverged, at entry %d: specify only the directory that ran last",
				shard, s.from.dir, survivors[i].dir, index)
		}
	}
	var err error
	s.Shard, err = s.from.split(log, shard, max(committed, proven))
	return s, err
}

// split divides the survivor's log of a shard into the committed state and the tail.
func (s survivor) split(log *replog.StoredGroup, shard uint32, committed uint64) (salvage.Shard, error) {
	entries := make([]txn.LogEntry, len(log.Entries))
	for i, e := range log.Entries {
		entries[i] = txn.LogEntry{Index: e.Index, Term: e.Term, Data: e.Data}
	}
	result, err := salvage.Split(func() (*txn.State, error) { return storedState(log, shard, s.Identity()) }, entries, committed)
	if err != nil {
		return result, fmt.Errorf("%s: shard %d: %w", s.dir, shard, err)
	}
	return result, nil
}

// storedState returns the state in a replica's snapshot, or the empty state if it has none.
func storedState(log *replog.StoredGroup, shard uint32, id replog.Identity) (*txn.State, error) {
	shards := max(id.Shards, id.GrownTo)
	if shard == 0 {
		shards = foundedWith(id)
	}
	r, err := log.OpenSnapshot()
	if err != nil || r == nil {
		return txn.New(shard, shards), err
	}
	defer func() { _ = r.Close() }() // opened read-only
	buf := make([]byte, 64<<10)
	source := func() ([]byte, error) {
		n, err := io.ReadAtLeast(r, buf, 1)
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return buf[:n], err
	}
	if shards == 1 {
		return txn.RestoreAcrossGrowth(source)
	}
	return txn.RestoreFrom(shard, shards, source)
}

// writeSalvaged completes the header from the shards, and writes the backup.
func writeSalvaged(to io.Writer, head backup.Header, shards []salvagedShard) error {
	oldestMs := uint64(math.MaxInt64)
	for _, s := range shards {
		oldestMs = min(oldestMs, s.LastMs)
		head.Authenticated = head.Authenticated || s.KnowsIdentities
		if node := s.from.Identity().Node; !slices.Contains(head.Survivors, node) {
			head.Survivors = append(head.Survivors, node)
		}
	}
	head.TakenAt = time.UnixMilli(int64(oldestMs)).UTC()
	buffered := bufio.NewWriterSize(to, 1<<20)
	w, err := backup.NewWriter(buffered, head)
	if err != nil {
		return err
	}
	for _, s := range shards {
		capture := s.State.Capture()
		if err := w.Part(capture.Index().Size(), capture.Write); err != nil {
			return err
		}
	}
	for _, s := range shards {
		if err := w.Tail(s.Tail); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}
