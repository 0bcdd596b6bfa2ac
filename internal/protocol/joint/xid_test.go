package joint

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
)

// The SDKs that make joint commits test their XIDs with the same file.
func TestXIDsMatchTheVectors(t *testing.T) {
	type database struct{ Service, Identity, Digest string }
	var vectors []struct {
		Cluster, ID, Qualifier, Gtrid, Bqual string
		Decider, Branch                      database
		Format                               int `json:"format_id"`
	}
	text, err := os.ReadFile("testdata/xids.json")
	if err == nil {
		err = json.Unmarshal(text, &vectors)
	}
	if err != nil || len(vectors) == 0 {
		t.Fatalf("%d vectors: %v", len(vectors), err)
	}
	for _, v := range vectors {
		decider, branch := Database{v.Cluster, v.Decider.Service, v.Decider.Identity}, Database{v.Cluster, v.Branch.Service, v.Branch.Identity}
		want := XID{Name{Decider: Database{Cluster: v.Cluster}, DeciderDigest: decider.Digest(), ID: v.ID, Branch: branch.Digest()}, v.Qualifier}
		got, ok := ParseXID(v.Gtrid + v.Bqual)
		if !ok || got != want || got.String() != v.Gtrid+v.Bqual || got.Literal() != fmt.Sprintf("X'%x',X'%x',%d", v.Gtrid, v.Bqual, v.Format) {
			t.Errorf("ParseXID = %+v, %v; want %+v", got, ok, want)
		}
		decider.Cluster = "another"
		if !got.IsDecidedBy(decider) || got.IsDecidedBy(branch) {
			t.Errorf("%s does not lead to its decider", got)
		}
	}
}

func TestParseXIDRejectsInvalidParts(t *testing.T) {
	qualifier := strings.Repeat("c", 32)
	valid := XID{Name{Decider: Database{Cluster: cluster}, DeciderDigest: orders.Digest(), ID: id, Branch: ledger.Digest()}, qualifier}.String()
	if _, ok := ParseXID(valid); !ok {
		t.Fatalf("%s is rejected", valid)
	}
	for _, change := range [][2]string{
		{valid, ""},
		{cluster, strings.ToUpper(cluster)},
		{"70008000", "40008000"},
		{qualifier, qualifier[1:]},
		{":" + ledger.Digest(), ""},
		{ledger.Digest(), "1"},
		{orders.Digest(), orders.Digest() + ":"},
		{orders.Digest(), "'" + orders.Digest()[1:]},
	} {
		if data := strings.Replace(valid, change[0], change[1], 1); data == valid {
			t.Errorf("%q changes nothing", change)
		} else if _, ok := ParseXID(data); ok {
			t.Errorf("%s is accepted", data)
		}
	}
}
