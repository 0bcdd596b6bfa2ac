package shard

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/assent-tx/assent/internal/mutant"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/txn"
)

// Work identifies what a transaction has its participants execute: which payloads at which
// services, in which order. A request that is repeated is recognized by it, also by one who
// repeats it with less time left, or with its locks in another order: told that his id is
// taken he would do the work again under a new one. The record has it all, whoever wrote it.
type Work [sha256.Size]byte

// Interactive is the work of every interactive transaction: it is told step by step.
var Interactive = Work{1}

// WorkOf is the work of the branches of a submission.
func WorkOf(branches []txn.BeginBranch) Work {
	b := make([]byte, 0, 256)
	for i := range branches {
		b = appendWork(b, branches[i].Service, uint32(len(branches[i].Ops)), &branches[i].Digest, branches[i].After)
	}
	return sha256.Sum256(b)
}

func workOf(t *txn.Txn) Work {
	if t.Interactive {
		return Interactive
	}
	b := make([]byte, 0, 256)
	for i := range t.Branches {
		b = appendWork(b, t.Branches[i].Service, t.Branches[i].Count, &t.Branches[i].Digest, t.Branches[i].After)
	}
	return sha256.Sum256(b)
}

func appendWork(dst []byte, service string, operations uint32, digest *[32]byte, after []uint32) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(service)))
	dst = append(dst, service...)
	dst = binary.AppendUvarint(dst, uint64(operations))
	for _, i := range after {
		dst = binary.AppendUvarint(dst, uint64(i)+1)
	}
	return append(append(dst, 0), digest[:]...)
}

// Asks reports whether a transaction is what a request asks for, by the digest of the
// request or by its work.
func Asks(t *txn.Txn, digest [32]byte, work Work) bool {
	if digest == t.Digest || t.NeverBegun || work == workOf(t) {
		return true
	}
	return mutant.On("ignore-digest")
}

// OtherBody refuses a request whose id stands for other work, and says what became of that.
func OtherBody(id, state string) *reason.Error {
	return reason.New(reason.IDConflict, "look with GET /v1/transactions/"+id+" at what was done: only what is not among it is new work, and needs a new id",
		"transaction %s was submitted with other operations, and is %s", id, state)
}
