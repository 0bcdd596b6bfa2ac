package mysql

import (
	"slices"
	"testing"
)

func TestSequenceReadsAreFoundInBothSpellings(t *testing.T) {
	ts, err := tokenize("SELECT lastval(a), PREVIOUS VALUE FOR db.`b``c`, NEXTVAL(d), 'LASTVAL(e)', lastval FROM t")
	if err != nil {
		t.Fatal(err)
	}
	if got, want := sequencesRead(ts), []string{"`a`", "`db`.`b``c`"}; !slices.Equal(got, want) {
		t.Errorf("sequences = %q, want %q", got, want)
	}
}
