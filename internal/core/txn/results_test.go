package txn

import (
	"fmt"
	"testing"
)

func TestEncodingOfResultsIsPinned(t *testing.T) {
	list := []BranchResults{{Values: [][]byte{[]byte("1"), []byte("{}")}}, {}, {Absence: Omitted}, {Values: [][]byte{[]byte("2")}, Absence: Pending}, {}}
	encoded := ResultsOf(list)
	if want := Results("\x08\x011\x02{}" + "\x00" + "\x01" + "\x06\x012"); encoded != want {
		t.Errorf("encoded as %q, want %q", encoded, want)
	}
	if got := encoded.List(len(list)); fmt.Sprint(got) != fmt.Sprint(list) {
		t.Errorf("decoded as %v, want %v", got, list)
	}
	if cut := encoded[:3].List(2); cut[0].Absence != Omitted || cut[1].Absence != Omitted {
		t.Errorf("damaged results are decoded as %v", cut)
	}
}

func FuzzResults(f *testing.F) {
	f.Add("\x08\x011\x02{}\x00\x01\x06\x012")
	f.Fuzz(func(t *testing.T, encoded string) {
		list := Results(encoded).List(4)
		if again := ResultsOf(list).List(4); fmt.Sprint(again) != fmt.Sprint(list) {
			t.Errorf("%v became %v", list, again)
		}
	})
}
