package wire

import (
	"cmp"
	"slices"
	"time"
)

// SearchQuery selects among live and archived transactions. Every filter that is set must match.
type SearchQuery struct {
	ListQuery

	Labels map[string]string `json:"Labels,omitzero"`
	// LabelValue is the value of a label with any name, or an idempotency key.
	LabelValue string `json:"LabelValue,omitzero"`
	// IdempotencyKey is matched exactly, for every owner.
	IdempotencyKey string `json:"IdempotencyKey,omitzero"`
	// Key is a declared lock key, without its service. If Service is set, the key must be of that service.
	Key string `json:"Key,omitzero"`
	// Since (inclusive) and Until (exclusive) are compared with the timestamp in the id.
	Since time.Time `json:"Since,omitzero"`
	Until time.Time `json:"Until,omitzero"`
	// IDSuffix is the end of an id: MinIDSuffix to MaxIDSuffix lower-case hexadecimal digits.
	IDSuffix string `json:"IDSuffix,omitzero"`
}

// The bounds on the length of SearchQuery.IDSuffix.
const (
	MinIDSuffix = 8
	MaxIDSuffix = 12
)

// Searches reports whether the query has a filter that a plain list lacks.
func (q *SearchQuery) Searches() bool {
	return len(q.Labels) > 0 || q.LabelValue != "" || q.IdempotencyKey != "" ||
		q.Key != "" || !q.Since.IsZero() || !q.Until.IsZero() || q.IDSuffix != ""
}

// SearchPage is one page of a search, ordered by id. The work for a page is bounded, so a page may be short
// or empty and still have a NextPageToken.
type SearchPage struct {
	TransactionPage
	History Coverage
}

// Coverage says which transactions a search can have missed.
type Coverage struct {
	// CompleteSince is the time from which every transaction is known, except for those in Gaps. It is
	// compared with the timestamp in the id. It is zero if nothing has expired since the cluster was created.
	CompleteSince time.Time `json:"CompleteSince,omitzero"`
	// Gaps has at most MaxGaps entries for each shard. Gaps that end before the query's Since are left out.
	Gaps []Gap `json:"Gaps,omitzero"`
	// Off is true if a node that responded keeps no history.
	Off bool `json:"Off,omitzero"`
}

// Add combines the coverage of another shard with c.
func (c *Coverage) Add(other Coverage) {
	if other.CompleteSince.After(c.CompleteSince) {
		c.CompleteSince = other.CompleteSince
	}
	c.Gaps, c.Off = append(c.Gaps, other.Gaps...), c.Off || other.Off
}

// MaxGaps bounds the gaps that are reported for one shard. Beyond it, the oldest are reported as one.
const MaxGaps = 16

// Gap is a range of one shard's records that an archive lacks. A shard numbers its records from 1.
type Gap struct {
	Shard   uint32 `json:"Shard"`
	First   uint64 `json:"First"`
	Last    uint64 `json:"Last"`
	Records uint64 `json:"Records"` // how many are missing; less than the range if gaps were merged
	// No missing transaction has an id later than Until. From is only an estimate of the earliest, since a
	// saga or a hazard is archived long after it began. It is zero if unknown.
	From  time.Time `json:"From,omitzero"`
	Until time.Time `json:"Until"`
	// Refilling is true while the records may still be fetched from another node.
	Refilling bool `json:"Refilling,omitzero"`
	// Expired, in an export, is true if the records were deleted for age or space before the cursor reached them.
	Expired bool `json:"Expired,omitzero"`
}

// SearchPart is one shard's part of a page of a search.
type SearchPart struct {
	Transactions []Transaction `json:"Transactions"`
	// Through is the id up to which Transactions has every match. It is empty if there are no further matches.
	Through string   `json:"Through,omitzero"`
	History Coverage `json:"History"`
}

// MergeParts returns the first size transactions of the range of ids that all parts cover. If two parts have the
// same transaction, the earlier part's is used.
func MergeParts(parts []SearchPart, size int, newest bool) SearchPart {
	order := func(a, b string) int { // canonical ids sort like their bytes
		if newest {
			a, b = b, a
		}
		return cmp.Compare(a, b)
	}
	var all SearchPart
	var list []*Transaction
	for _, p := range parts {
		all.History.Add(p.History)
		if p.Through != "" && (all.Through == "" || order(p.Through, all.Through) < 0) {
			all.Through = p.Through
		}
		for i := range p.Transactions {
			list = append(list, &p.Transactions[i])
		}
	}
	list = slices.DeleteFunc(list, func(t *Transaction) bool { return all.Through != "" && order(t.ID, all.Through) > 0 })
	slices.SortStableFunc(list, func(a, b *Transaction) int { return order(a.ID, b.ID) })
	list = slices.CompactFunc(list, func(a, b *Transaction) bool { return a.ID == b.ID })
	if len(list) > size {
		list, all.Through = list[:size], list[size-1].ID
	}
	all.Transactions = make([]Transaction, len(list))
	for i, t := range list {
		all.Transactions[i] = *t
	}
	LimitPage(all.Transactions)
	return all
}

// ExportRange requests one shard's part of a page of an export.
type ExportRange struct {
	Next  uint64 `json:"Next"` // the number of the first record; 0 means the oldest
	Count int    `json:"Count"`
	Bytes int    `json:"Bytes"` // of the stored records; the last one may exceed it
}

// ExportPart is one shard's part of a page of an export.
type ExportPart struct {
	Records []Transaction `json:"Records"`
	Next    uint64        `json:"Next"` // the number at which to continue; 0 if the export has not started
	Bytes   int           `json:"Bytes"`
	More    bool          `json:"More,omitzero"`
	Skipped []Gap         `json:"Skipped,omitzero"`
	History Coverage      `json:"History"`
}

// ExportQuery requests the archived records that follow a cursor.
type ExportQuery struct {
	Cursor   string // from the previous page; empty starts at the oldest record
	PageSize int    // 1..1000; 0 means 100
}

// ExportPage is one page of an export. The records of each shard are in the order of their numbers.
type ExportPage struct {
	Records []Transaction
	Cursor  string // never empty; it stays valid after the last page, for records that are archived later
	More    bool   // further records can be requested right away
	Skipped []Gap  // the missing records that Cursor has moved past in this page
	History Coverage
}

// NodeHistory describes the archive of one member.
type NodeHistory struct {
	Member string // same as Member.ID
	Name   string
	// Responded is false if the member is down or too slow.
	Responded bool
	// Archive is nil if the member did not respond, or runs a version without history.
	Archive *Archive
}

// Archive is the state of a node's archive.
type Archive struct {
	Off      bool          `json:"Off,omitzero"` // the node keeps no history, and only the fields about keys are set
	MaxAge   time.Duration `json:"MaxAge"`
	MaxBytes uint64        `json:"MaxBytes"`

	Bytes   uint64    `json:"Bytes"` // on disk
	Records uint64    `json:"Records"`
	Oldest  time.Time `json:"Oldest,omitzero"` // when the oldest record was archived; zero if there is none
	// CompleteSince and Gaps are as in Coverage, for the shards of which the node has a replica.
	CompleteSince time.Time `json:"CompleteSince,omitzero"`
	Gaps          []Gap     `json:"Gaps,omitzero"`

	// KeysInUse is true if one of the node's shards has ever had an idempotency key. The node may have
	// forgotten the keys of transactions before KeysKnownSince, which is zero if it has forgotten none.
	KeysInUse      bool      `json:"KeysInUse,omitzero"`
	KeysKnownSince time.Time `json:"KeysKnownSince,omitzero"`
	Keys           KeyStore  `json:"Keys,omitzero"`
	// FilterBytes is the memory that proves keys to be new. It is below FilterBytesNeeded if the node is short of memory.
	FilterBytes       int64 `json:"FilterBytes,omitzero"`
	FilterBytesNeeded int64 `json:"FilterBytesNeeded,omitzero"`

	// Trimmed is when records were last deleted before MaxAge, because of MaxBytes or a full disk.
	Trimmed time.Time `json:"Trimmed,omitzero"`
	// Failure is why the archive takes no records at present. It is empty if the archive works.
	Failure string `json:"Failure,omitzero"`
	// Damaged is the directory to which a damaged file was moved, for as long as the file is there.
	Damaged string `json:"Damaged,omitzero"`
}
