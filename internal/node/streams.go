package node

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/node/cluster/peer"
)

// countStreams exports the counters of the streams between nodes.
func (m *Node) countStreams(stats func() peer.StreamStats) error {
	counter := func(name, help string, of func(peer.StreamStats) uint64) error {
		return m.cfg.Registry.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 {
			return float64(of(stats()))
		}))
	}
	return errors.Join(
		counter("assent_peer_frames_total", "Frames sent on the streams to other nodes.", func(s peer.StreamStats) uint64 { return s.Frames }),
		counter("assent_peer_writes_total", "Writes that carried those frames.", func(s peer.StreamStats) uint64 { return s.Writes }),
		counter("assent_peer_dropped_messages_total", "Messages between shards that were dropped because a stream's queue was full.",
			func(s peer.StreamStats) uint64 { return s.Dropped }),
		counter("assent_peer_invalid_frames_total",
			"Frames from other nodes that were rejected as invalid.", func(s peer.StreamStats) uint64 { return s.Invalid }),
	)
}
