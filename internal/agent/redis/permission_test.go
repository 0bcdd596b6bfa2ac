//go:build integration

package redis

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/redistest"
)

// Whichever command the user is denied, a prepare either succeeds or names that command.
func TestEveryMissingPermissionIsNamed(t *testing.T) {
	t.Parallel()
	f := openOn(t, redistest.Start(t, redistest.Options{ACL: []string{"~*", "+@all"}}))
	const everything = `{"op":"append","key":"stream","fields":{"n":1}},{"op":"push","key":"list","value":"1"},` +
		`{"op":"add","key":"hash","field":"n","by":1},{"op":"add","key":"n","by":1},{"op":"delete","key":"old"}`
	f.commit(f.prepare(everything))
	f.do("EXPIRE n 3600")
	votesNo := "xinfo xadd rpush hincrby incrby unlink get persist"
	if f.direct.HPExpireTime(t.Context(), "hash", "n").Err() == nil { // Redis 7.4, Valkey 9
		votesNo += " hpexpiretime"
	}
	for command := range strings.FieldsSeq(votesNo + " type hlen hexists hstrlen strlen hget hgetall pexpiretime time hset zadd") {
		f.do("ACL SETUSER app +@all -" + command)
		v, err := f.db.Prepare(t.Context(), newBranch(commands(everything)))
		text, want := v.Reason, "may not run "+strings.ToUpper(command)+" "
		if err != nil {
			text = err.Error()
		}
		if command == "get" {
			want = "may not read"
		}
		if !strings.Contains(text, want) || strings.Contains(text, "user_script") || (v.Vote == "no") != slices.Contains(strings.Fields(votesNo), command) {
			t.Errorf("without %s: vote %q, %s", command, v.Vote, text)
		}
		f.expectNothingHeld()
	}
	f.do("ACL SETUSER app +@all -xinfo +xinfo|stream")
	f.commit(f.prepare(everything))
}
