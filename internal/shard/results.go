package shard

import (
	"encoding/binary"

	"github.com/assent-tx/assent/internal/txnid"
)

// keptResults are those of ended transactions, as far as memory allows: the oldest go first.
type keptResults struct {
	byID  map[txnid.ID]keptResult
	order []txnid.ID
	bytes int
}

// keptResult has all results of a transaction in one piece, since the collector's work grows with the
// pieces that are kept. For each branch their number, and for each result 0 if it is nil, or else
// its length plus one and itself.
type keptResult struct {
	packed []byte
	bytes  int // of the results alone
}

func (k *keptResults) keep(id txnid.ID, r *run, limitBytes int) {
	var v keptResult
	numbers := len(r.branches)
	for i := range r.branches {
		for _, b := range r.branches[i].results {
			v.bytes += len(b)
			numbers++
		}
	}
	if v.bytes == 0 || v.bytes > limitBytes {
		return
	}
	v.packed = make([]byte, 0, v.bytes+3*numbers) // enough for lengths below 2 MiB
	for i := range r.branches {
		v.packed = binary.AppendUvarint(v.packed, uint64(len(r.branches[i].results)))
		for _, b := range r.branches[i].results {
			if b == nil {
				v.packed = append(v.packed, 0)
			} else {
				v.packed = append(binary.AppendUvarint(v.packed, uint64(len(b))+1), b...)
			}
		}
	}
	k.byID[id] = v
	k.order = append(k.order, id)
	k.bytes += v.bytes
	for k.bytes > limitBytes || len(k.order) > 2*len(k.byID)+1024 {
		k.drop(k.order[0])
		k.order = k.order[1:]
	}
}

// show gives the branches of a transaction their results, if they are kept.
func (k *keptResults) show(id txnid.ID, branches []BranchView) {
	rest := k.byID[id].packed
	number := func() uint64 {
		v, n := binary.Uvarint(rest)
		rest = rest[n:]
		return v
	}
	for i := range branches {
		for range number() { // 0 where nothing is kept
			var result []byte
			if n := number(); n > 0 {
				result, rest = rest[:n-1:n-1], rest[n-1:]
			}
			branches[i].Results = append(branches[i].Results, result)
		}
	}
}

func (k *keptResults) drop(id txnid.ID) {
	k.bytes -= k.byID[id].bytes
	delete(k.byID, id)
}
