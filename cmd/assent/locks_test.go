package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestLocksShowTheShardIfThereAreSeveral(t *testing.T) {
	for _, c := range []struct {
		name    string
		shard   int
		cluster response
		column  bool
	}{
		{"one shard", 0, response{200, `{"node":"n1","shards":1}`}, false},
		{"the first of several", 0, response{200, `{"node":"n1","shards":3}`}, true},
		{"another shard", 2, response{403, refusedBy("PERMISSION_DENIED", "")}, true},
		{"an unknown number", 0, response{403, refusedBy("PERMISSION_DENIED", "")}, false},
	} {
		locks := fmt.Sprintf(`{"locks":[{"service":"a","key":"k","shard":%d,"holders":[{"transaction":"t","mode":"X"}]}]}`, c.shard)
		_, url := startFake(t, response{200, locks}, c.cluster)
		want := "SERVICE KEY - MODE TRANSACTION AGE SINCE HERE SINCE a k holds X t - -"
		if c.column {
			want = fmt.Sprint("SERVICE KEY - MODE TRANSACTION AGE SINCE HERE SINCE SHARD a k holds X t - - ", c.shard)
		}
		if code, out, errText := assent(t, "", "locks", "--url", url); code != 0 || strings.Join(strings.Fields(out), " ") != want {
			t.Errorf("%s: exit code %d:\n%s%s", c.name, code, out, errText)
		}
	}
}
