package single

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

const (
	safetyUs     = 1200_000_000 // maximum duration of the safety phase
	livenessUs   = 7200_000_000 // maximum duration of each wait in the liveness phase
	quietCheckUs = 250_000
)

// world is the state of one run.
type world struct {
	sim.World
	opt    Options
	wallMs int64 // offset of the coordinator's wall clock
	healed bool
	calm   bool // clients have stopped making new requests

	homes   []*home
	parts   []*participant
	flying  int // number of messages in flight plus calls in progress at participants
	callSeq uint64

	clients clients
}

// Run runs one seed.
func Run(seed uint64, lines *sim.Lines) sim.Result {
	w := &world{World: sim.NewWorld(seed, 0x61737365_6e740001, lines)}
	w.opt = Swarm(w.Dice)
	return w.Run(func() {
		w.build()
		w.runSafety()
		w.heal()
		w.runLiveness()
		for _, h := range w.homes {
			w.Met[LogEntries] += len(h.log.full)
		}
	})
}

func (w *world) build() {
	for i := range w.opt.Services {
		w.parts = append(w.parts, newParticipant(w, i))
	}
	w.homes = []*home{newHome(w, 0, 1)}
	w.startFaults()
	w.clients.start(w)
}

func (w *world) runSafety() {
	for w.NowUs() < safetyUs && !w.clients.finished() && w.Next() {
	}
}

func (w *world) home(id txnid.ID) *home { return w.homes[id.Shard(uint32(len(w.homes)))] }

func (w *world) time() shard.Time {
	return shard.Time{MonoUs: w.NowUs() + 1, WallMs: uint64(sim.StartMs + w.NowUs()/1000 + w.wallMs)}
}

func (w *world) newID(offsetMs int64) txnid.ID {
	var random [10]byte
	binary.LittleEndian.PutUint64(random[:8], w.Uint64())
	random[8], random[9] = byte(w.Uint32()), byte(w.Uint32())
	return txnid.New(uint64(sim.StartMs+w.NowUs()/1000+w.wallMs+offsetMs), random)
}

// ---- trace

// trace adds an event to the run's trace hash and logs it.
func (w *world) trace(what, who string, id txnid.ID, n uint64) {
	h := fnv.New64a()
	h.Write(id[:])
	h.Write([]byte(what))
	h.Write([]byte(who))
	w.Mix(h.Sum64())
	w.Mix(n)
	if w.Lines != nil {
		line := fmt.Sprintf("%-24s %-10s", what, who)
		if !id.IsZero() {
			line += " " + short(id)
		}
		if n != 0 {
			line += fmt.Sprintf(" %d", n)
		}
		w.Line("%s", line)
	}
}

func (w *world) traceEntry(index uint64, entry []byte) {
	w.trace("durable", "", txnid.ID{}, index)
	if w.Lines == nil {
		return
	}
	term, cmds := decode(entry)
	for i := range cmds {
		c := &cmds[i]
		name := c.name
		if !c.id.IsZero() {
			name += short(c.id)
		}
		w.Line("%8s term %d: kind %d %s %s branch %d fate %d one_phase %v", "", term, c.kind, name, c.reason, c.branch+1, c.status, c.onePhase)
	}
}

func short(id txnid.ID) string { s := id.String(); return s[:13] + ".." + s[32:] }
