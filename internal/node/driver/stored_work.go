package driver

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// workHash is as much of a shard.Work as the archive keeps.
type workHash = [history.WorkBytes]byte

// A storedWork recognizes the retries of a transaction, in memory or in the archive.
type storedWork struct {
	operations   int
	work, digest workHash // as in history.Record
}

func storedInMemory(t *txn.Txn) storedWork {
	return storedWork{operations: recordedOperations(t), work: archivedWork(shard.RecordedWork(t)), digest: keyedDigest(t)}
}

func storedInArchive(r *history.Record) storedWork {
	w := storedWork{work: r.Work, digest: r.Digest}
	for i := range r.Transaction.Branches {
		w.operations += int(r.Transaction.Branches[i].Operations)
	}
	return w
}

// keyedDigest returns the digest of a submission with an idempotency key, and zero for any other transaction.
func keyedDigest(t *txn.Txn) workHash {
	if t.IdempotencyKey == "" || t.Interactive {
		return workHash{}
	}
	return archivedWork(t.Digest)
}

// matches reports whether a submission has the same work. It compares the numbers of operations first; see repeats.
func (w storedWork) matches(s *wire.Submission) bool {
	if w.operations != operationCount(s) {
		return false
	}
	branches, _ := branchesOf(s, nil)
	if archivedWork(shard.WorkOf(branches)) == w.work {
		return true
	}
	if s.IdempotencyKey == "" {
		return false
	}
	// A record of version 0.5.0 has no canonical digest, but its payloads may have been canonical.
	canonical := archivedWork(canonicalWork(s))
	return canonical == w.digest || canonical == w.work
}
