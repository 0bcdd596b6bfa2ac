package history

import (
	"encoding/hex"
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/assent-tx/assent/internal/test/support/wiretest"
)

// A field that is added to wire.Transaction fails this test until it is either stored or listed as volatile.
func TestRecordKeepsEveryField(t *testing.T) {
	in := wiretest.Fill[Record]()
	tx, b := &in.Transaction, &in.Transaction.Branches[0]
	in.ArchivedMs, tx.ID, b.ID, tx.Timeout, tx.IdleTimeout = startMs, in.ID.String(), "1", time.Second, time.Minute
	stamps := times(tx)
	for _, at := range append(stamps[:], &tx.Ready, &b.Settlement.At) {
		*at = at.Truncate(time.Millisecond)
	}
	encoded := in.appendTo(nil)

	tx.WaitsFor, tx.Replayed, tx.Releases, tx.ReleasesOf, tx.StepResults = nil, false, nil, "", nil
	tx.StepReadOnly, tx.Tickets, tx.LockedServices, tx.KeyFreeable = false, nil, nil, false
	tx.AwaitsLocalCommit, tx.Mark, tx.NeedsOrder = false, "", false  // only an undecided transaction has them
	in.Thin, tx.KnownAsRead, tx.ResultsOmitted = false, false, false // only a key file gives them
	b.Results, b.Result, b.Payloads, b.Omitted, b.Withheld = nil, nil, nil, false, false
	b.Attempts, b.RetryAt, b.FailingSince, b.Queued = 0, time.Time{}, time.Time{}, false
	b.Settlement.DryRun, b.Settlement.Force = false, false
	fromNewerVersion := protowire.AppendFixed32(protowire.AppendTag(encoded, 99, protowire.Fixed32Type), 7)
	for _, encoded := range [][]byte{encoded, fromNewerVersion} {
		if out, err := decodeRecord(encoded); err != nil || !reflect.DeepEqual(out, &in) {
			t.Errorf("got %+v, %v\nwant %+v", out, err, in)
		}
	}
}

// Stored records and indexes outlive the version that wrote them.
func TestFormatIsPinned(t *testing.T) {
	r := sample(0, 10)
	const want = "080a121001a3185c6c0478fa9897fe03d13fa06c18992c22100a00000000000000000000000000000030024001580368e807720e0a0662616e6b2d31" +
		"1001180b50017a150a0662616e6b2d31120b6163636f756e74732f313082010b0a056f72646572120231308201090a0473686f7012013092010c0a08564f5445445f4e4f100c"
	if got := hex.EncodeToString(r.appendTo(nil)); got != want {
		t.Errorf("the record is encoded as %s", got)
	}
	if got := appendTerms(nil, r); !reflect.DeepEqual(got, []uint32{0x47c2201e, 0x6dcec17f, 0x6ecc255a, 0x82b19d9c, 0x8877d3ad, 0xdb1cdd59, 0xdfbfeb2f, 0xec8e0bee, 0xfe18e197}) {
		t.Errorf("the terms are %#v", got)
	}
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add(sample(0, 1).appendTo(nil))
	f.Add(sample(0, 10).appendTo(nil))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		r, err := decodeRecord(encoded)
		if err != nil {
			return
		}
		appendTerms(nil, r)
		if again, err := decodeRecord(r.appendTo(nil)); err != nil || again.ID != r.ID || again.Number != r.Number {
			t.Errorf("%+v became %+v, %v", r, again, err)
		}
	})
}

func TestRecordKeepsTheCodeOfARefusal(t *testing.T) {
	r := sample(0, 5)
	r.Transaction.Abort.Code = "sold_out"
	if got, err := decodeRecord(r.appendTo(nil)); err != nil || *got.Transaction.Abort != *r.Transaction.Abort {
		t.Errorf("decoded %+v, %v; want the abort %+v", got, err, r.Transaction.Abort)
	}
}
