package wire

import (
	"encoding/json"
	"testing"
)

func TestUnknownStatesFromANewerNodeDecode(t *testing.T) {
	var got struct {
		Transaction Transaction
		Service     Service
		Member      Member
	}
	const sent = `{"Transaction":{"State":"parked","Branches":[{"State":"moving"}]},"Service":{"State":"frozen"},"Member":{"State":"joining"}}`
	if err := json.Unmarshal([]byte(sent), &got); err != nil {
		t.Fatal(err)
	}
	if got.Transaction.State != "parked" || got.Transaction.Branches[0].State != "moving" || got.Service.State != "frozen" || got.Member.State != "joining" {
		t.Errorf("decoded %s as %+v", sent, got)
	}
}
