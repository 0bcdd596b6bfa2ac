//go:build integration

package redis

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// farFuture is an expiry in Unix milliseconds with more digits than Lua's own conversion keeps.
const farFuture = "123456789012345"

func TestCommandsReturnResultsAndApplyAtCommit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, setup, commands, values, query, want string }{
		{
			"stock and coupon", "SET stock 10; SET coupon unused",
			`{"op":"add","key":"stock","by":-3,"min":0},{"op":"delete","key":"coupon","expect":"unused"}`, `"7" null`, "MGET stock coupon", "[7 <nil>]",
		},
		{
			"commands see earlier ones", "",
			`{"op":"set","key":"a","value":5,"expect":null},{"op":"ADD","key":"a","by":"2","min":7,"max":7,"expect":5},{"op":"get","key":"a"},{"op":"get","key":"b"}`,
			`"5" "7" "7" null`, "GET a", "7",
		},
		{
			"hash fields", "HSET h a 1 b 2",
			`{"op":"add","key":"h","field":"a","by":4},{"op":"delete","key":"h","field":"b","expect":"2"},{"op":"set","key":"h","field":"c","value":""},` +
				`{"op":"get","key":"h","field":"b"},{"op":"delete","key":"h","field":"d"}`,
			`"5" null "" null null`, "HMGET h a b c", "[5 <nil> ]",
		},
		{
			"a hash ends with its last field", "HSET h a 1; PEXPIREAT h " + farFuture,
			`{"op":"delete","key":"h","field":"a"},{"op":"push","key":"h","value":"x"}`, `null null`, "LRANGE h 0 -1; PEXPIRETIME h", "[x]; -1",
		},
		{
			"a deleted hash has no fields", "HSET h a 1 b 2",
			`{"op":"delete","key":"h"},{"op":"add","key":"h","field":"a","by":1},{"op":"get","key":"h","field":"b","expect":null}`, `null "1" null`, "HGETALL h", "[a 1]",
		},
		{
			"lists and streams", "RPUSH l a; XADD s 1-1 k v",
			`{"op":"push","key":"l","value":"b"},{"op":"append","key":"s","fields":{"z":1}},{"op":"append","key":"new","fields":{"z":1}},{"op":"append","key":"new","fields":{"z":2}}`,
			`null null null null`, "LRANGE l 0 -1; XLEN s; XLEN new", "[a b]; 2; 2",
		},
		{
			"large integers are exact", "SET n 9007199254740990",
			`{"op":"add","key":"n","by":1},{"op":"add","key":"m","by":-9007199254740991},{"op":"add","key":"m","by":9007199254740991}`,
			`"9007199254740991" "-9007199254740991" "0"`, "MGET n m", "[9007199254740991 0]",
		},
		{
			"text is kept", "",
			`{"op":"set","key":"ä🙂","value":"<\u0000\"\\/\ud83d\ude42"},{"op":"set","key":"n","value":12345678901234567890.10}`,
			`"<\u0000\"\\/🙂" "12345678901234567890.10"`, "GET ä🙂; GET n", "<\x00\"\\/🙂; 12345678901234567890.10",
		},
		{
			"add keeps the expiry, and set clears it", "SET a 1 PXAT " + farFuture + "; SET b 1 PXAT " + farFuture + "; SET c 1 PXAT " + farFuture,
			`{"op":"add","key":"a","by":1},{"op":"set","key":"b","value":"2"},{"op":"get","key":"c"}`, `"2" "2" "1"`,
			"PEXPIRETIME a; PEXPIRETIME b; PEXPIRETIME c", farFuture + "; -1; " + farFuture,
		},
		{
			"the ttl of an add leaves an existing key alone", "SET a 1 PXAT " + farFuture + "; SET b 1",
			`{"op":"add","key":"a","by":1,"ttl":60},{"op":"add","key":"b","by":1,"ttl":60}`, `"2" "2"`, "PEXPIRETIME a; PEXPIRETIME b", farFuture + "; -1",
		},
		{
			"an add finds the value that it requires", "SET a 0; HSET h a 0",
			`{"op":"add","key":"a","by":1,"exists":true},{"op":"add","key":"h","field":"a","by":2,"exists":true}`, `"1" "2"`, "GET a; HGET h a", "1; 2",
		},
		{
			"an expiry beyond Lua's integers is left alone", "SET a 1 PXAT 9223372036854775807",
			`{"op":"add","key":"a","by":1}`, `"2"`, "PEXPIRETIME a", "9223372036854775807",
		},
	} {
		for _, ending := range []string{"commit", "one-phase", "rollback"} {
			t.Run(c.name+"/"+ending, func(t *testing.T) {
				f := newFixture(t)
				f.do(c.setup)
				const snapshot = "MGET stock coupon a b n; EXISTS h l new"
				before, expiries := f.do(snapshot), f.do("PEXPIRETIME a; PEXPIRETIME h")
				call := newBranch(commands(c.commands))
				call.OnePhase = ending == "one-phase"
				want := `{"commands":[{"value":` + strings.ReplaceAll(c.values, " ", `},{"value":`) + `}]}`
				for range 2 {
					if v := f.vote(call, "yes"); len(v.Results) != 1 || string(v.Results[0]) != want {
						t.Errorf("results %s, want %s", v.Results, want)
					}
				}
				switch ending {
				case "rollback":
					f.rollback(call)
					f.expect(snapshot+"; PEXPIRETIME a; PEXPIRETIME h", before+"; "+expiries)
				case "commit":
					f.expect(snapshot, before)
					f.commit(call)
					fallthrough
				default:
					f.expect(c.query, c.want)
				}
				f.expectNothingHeld()
			})
		}
	}
}

func TestInvalidCommandsAndFailedChecksVoteNo(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do("SET n 5; SET text abc; SET padded 007; SET minus -0; SET huge 9007199254740993; SET top 9007199254740991; HSET h a 1; RPUSH l a; " +
		"XADD full 18446744073709551615-18446744073709551615 k v; SETRANGE large 5000000 x")
	many := func(n int) string { return strings.Repeat(`{"op":"get","key":"n"},`, n-1) + `{"op":"get","key":"n"}` }
	counts := map[string]float64{}
	for _, c := range []struct{ command, class, reason string }{
		{`{"op":"get","key":"n","expect":"6"}`, "expectation", "commands[1]: the value is not the expected one"},
		{`{"op":"set","key":"n","value":"6","expect":null}`, "expectation", "expected no value"},
		{`{"op":"delete","key":"l","expect":null}`, "expectation", "expected no value"},
		{`{"op":"delete","key":"h","field":"b","expect":""}`, "expectation", "there is none"},
		{`{"op":"add","key":"none","by":1,"exists":true}`, "expectation", "there is none"},
		{`{"op":"add","key":"h","field":"b","by":1,"exists":true}`, "expectation", "there is none"},
		{`{"op":"add","key":"none","by":2,"max":1,"ttl":60}`, "bound", "above the max of 1"},
		{`{"op":"add","key":"n","by":-6,"min":0}`, "bound", "below the min of 0"},
		{`{"op":"add","key":"h","field":"a","by":1,"max":1}`, "bound", "above the max of 1"},
		{`{"op":"add","key":"top","by":1}`, "bound", "beyond"},
		{`{"op":"add","key":"huge","by":-100}`, "bound", "beyond"},
		{`{"op":"add","key":"text","by":1}`, "type", "not an integer"},
		{`{"op":"add","key":"padded","by":1}`, "type", "not an integer"},
		{`{"op":"add","key":"minus","by":1}`, "type", "not an integer"},
		{`{"op":"set","key":"h","value":"1"}`, "type", "holds a hash, not a string"},
		{`{"op":"get","key":"n","field":"a"}`, "type", "holds a string, not a hash"},
		{`{"op":"delete","key":"l","expect":"a"}`, "type", "holds a list, not a string"},
		{`{"op":"push","key":"first","value":"1"}`, "type", "holds a string, not a list"},
		{`{"op":"append","key":"l","fields":{"a":1}}`, "type", "holds a list, not a stream"},
		{`{"op":"append","key":"full","fields":{"a":1}}`, "limit", "run out of ids"},
		{`{"op":"get","key":"large"}`, "limit", "reads more than"},

		{`{"op":"incrby","key":"n"}`, "payload", `commands[1]: unknown op "incrby"`},
		{`null`, "payload", "unknown op"},
		{`["SET","n","1"]`, "payload", "not of the form"},
		{`{"op":"get"}`, "payload", `requires "key"`},
		{`{"op":"get","key":""}`, "payload", "key: use 1 to"},
		{`{"op":"delete","key":"assent:meta"}`, "payload", "agent's records"},
		{`{"op":"set","key":"n"}`, "payload", `requires "value"`},
		{`{"op":"set","key":"n","value":{"a":1}}`, "payload", "value: must be a string"},
		{`{"op":"set","key":"n","value":"\ud83d"}`, "payload", "invalid Unicode"},
		{`{"op":"set","key":"n","value":"1","key":"m"}`, "payload", "duplicate name"},
		{`{"op":"set","key":"n","value":"1","ttl":0}`, "payload", "ttl: must be a duration"},
		{`{"op":"set","key":"n","value":"1","ttl":1e30}`, "payload", "ttl: must be a duration"},
		{`{"op":"set","key":"h","field":"a","value":"1","ttl":1}`, "payload", "cannot be combined"},
		{`{"op":"add","key":"h","field":"a","by":1,"ttl":1}`, "payload", "cannot be combined with field"},
		{`{"op":"add","key":"n","by":1,"exists":true,"ttl":1}`, "payload", "cannot be combined with exists"},
		{`{"op":"add","key":"n","by":1,"exists":false}`, "payload", "exists: must be true"},
		{`{"op":"add","key":"n","by":1.5}`, "payload", "by: must be an integer"},
		{`{"op":"add","key":"n","by":9007199254740992}`, "payload", "by: must be an integer"},
		{`{"op":"add","key":"n","by":1,"min":null}`, "payload", "min: must be an integer"},
		{`{"op":"add","key":"n","by":1,"minimum":0}`, "payload", `no parameter "minimum"`},
		{`{"op":"push","key":"l","value":"a","expect":null}`, "payload", `no parameter "expect"`},
		{`{"op":"append","key":"s","fields":{}}`, "payload", "fields: must be an object"},
		{`{"op":"append","key":"s","fields":{"a":[]}}`, "payload", "fields: must be an object"},
		{many(maxCommands), "payload", "65 commands"},
	} {
		if v := f.vote(newBranch(commands(`{"op":"set","key":"first","value":"1"},`+c.command)), "no"); !strings.Contains(v.Reason, c.reason) || v.Retryable {
			t.Errorf("%.80s: %+v, want %q", c.command, v, c.reason)
		}
		counts[c.class]++
	}
	for class, want := range counts {
		if got := metrictest.Value(f, f.registry, "assent_agent_votes_total", `vote="no_`+class+`"`); got != want {
			t.Errorf("%v votes of class %s, want %v", got, class, want)
		}
	}
	tooMany := make([]json.RawMessage, maxBranchCommands/maxCommands+1)
	for i := range tooMany {
		tooMany[i] = commands(many(maxCommands))
	}
	for reason, payloads := range map[string][]json.RawMessage{
		"for an SQL database":            {[]byte(`{"statements":[{"sql":"SELECT 1"}]}`)},
		"message broker":                 {[]byte(`{"messages":[]}`)},
		"not of the form":                {[]byte(`"SET n 1"`)},
		`unknown field "db"`:             {[]byte(`{"commands":[],"db":1}`)},
		"operation 2 of this service: 0": {commands(many(1)), commands("")},
		"more than 1024 commands":        tooMany,
		"more than 4194304 bytes":        {commands(`{"op":"set","key":"n","value":"` + strings.Repeat("x", maxBranchBytes) + `"}`)},
	} {
		if v := f.vote(newBranch(payloads...), "no"); !strings.Contains(v.Reason, reason) {
			t.Errorf("%q, want %q", v.Reason, reason)
		}
	}
	f.vote(newBranch(tooMany[1:]...), "read_only")
	f.expect("EXISTS first; GET n", "0; 5")
	f.expectNothingHeld()
}

func TestResultsAreEncodedAndLimitedInSize(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do("SET binary \xff\x01; SETRANGE zeros 200000 x; SETRANGE large 600000 x")
	v := f.vote(newBranch(commands(`{"op":"get","key":"none"}`), commands(`{"op":"get","key":"binary"},{"op":"get","key":"none"}`)), "read_only")
	if got, want := fmt.Sprintf("%s", v.Results), `[{"commands":[{"value":null}]} {"commands":[{"value_base64":"/wE="},{"value":null}]}]`; got != want {
		t.Errorf("results %s, want %s", got, want)
	}
	for _, key := range []string{"zeros", "large"} { // too large once escaped, and too large as it is
		for _, onePhase := range []bool{false, true} {
			take := newBranch(commands(`{"op":"get","key":"` + key + `"},{"op":"delete","key":"` + key + `"}`))
			take.OnePhase = onePhase
			if v := f.vote(take, "no"); !strings.Contains(v.Reason, "more than 512000 bytes") || v.Retryable {
				t.Errorf("%s: vote = %+v", key, v)
			}
			f.expect("EXISTS "+key, "1")
		}
	}
	f.do("SETRANGE escaped 160000 x") // 960,000 bytes as JSON
	if v := f.vote(newBranch(commands(`{"op":"get","key":"escaped"}`)), "read_only"); len(v.Results) != 1 || v.ResultsOmitted {
		t.Errorf("%d results of a value that fits; omitted: %t", len(v.Results), v.ResultsOmitted)
	}

	set := `{"op":"set","key":"big","value":"` + strings.Repeat("x", maxResultBytes) + `"}`
	f.vote(newBranch(commands(`{"op":"get","key":"binary"},`+set)), "no")
	write := newBranch(commands(set + "," + addTo("n")))
	for range 2 { // the duplicate says the same
		if v := f.vote(write, "yes"); v.Results != nil || !v.ResultsOmitted {
			t.Errorf("a large set has %d results; omitted: %t", len(v.Results), v.ResultsOmitted)
		}
	}
	if !strings.Contains(f.log.String(), "omitted") {
		t.Errorf("log: %s", f.log)
	}
}

func TestStreamFieldsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.commit(f.prepare(`{"op":"append","key":"s","fields":{"z":"1","a":2,"m":""}}`))
	if got := f.do("XRANGE s - +"); !strings.HasSuffix(got, " [z 1 a 2 m ]]]") {
		t.Error(got)
	}
}

func TestReservedKeysConflict(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	holder := f.prepare(`{"op":"add","key":"written","by":1},{"op":"get","key":"read"}`)
	for _, command := range []string{`{"op":"get","key":"written"}`, `{"op":"add","key":"written","by":1}`, `{"op":"set","key":"read","value":"1"}`} {
		for _, onePhase := range []bool{false, true} {
			c := newBranch(commands(command))
			c.OnePhase = onePhase
			for range 2 {
				if v := f.vote(c, "no"); !v.Retryable || !strings.Contains(v.Reason, holder.Transaction) {
					t.Errorf("%s: vote = %+v, want a retryable no that names the holder", command, v)
				}
			}
			f.rollback(c) // must not release the holder's keys
		}
	}
	f.commit(holder)
	f.commit(f.prepare(`{"op":"add","key":"written","by":1},{"op":"set","key":"read","value":"1"}`))
	f.expect("MGET written read", "[2 1]")
	if yes, no := metrictest.Value(f, f.registry, "assent_agent_votes_total", `vote="yes"`), metrictest.Value(f, f.registry, "assent_agent_votes_total", `vote="no_reserved"`); yes != 2 || no != 6 {
		t.Errorf("%v yes, %v no", yes, no)
	}
}

func TestTTLStartsAtTheCommit(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do("SET a old PXAT " + farFuture)
	c := f.prepare(`{"op":"set","key":"a","value":"1","ttl":"1h"},{"op":"add","key":"a","by":1},{"op":"set","key":"b","value":"1","ttl":3600},` +
		`{"op":"add","key":"new","by":2,"ttl":"1h"},{"op":"add","key":"new","by":3,"ttl":"2h"}`)
	before := f.direct.Time(t.Context()).Val().UnixMilli()
	f.commit(c)
	after := f.direct.Time(t.Context()).Val().UnixMilli()
	f.expect("GET new", "5")
	for _, key := range []string{"a", "b", "new"} {
		if start := f.direct.PExpireTime(t.Context(), key).Val().Milliseconds() - 3_600_000; start < before || start > after {
			t.Errorf("the ttl of %s starts at %d, want %d to %d", key, start, before, after)
		}
	}
}

// If its expiry were not suspended, the key would expire after the vote, and the commit would store 0 - 3.
func TestReservedKeysDoNotExpire(t *testing.T) {
	t.Parallel()
	for phase, outcome := range map[participant.Phase]participant.Outcome{
		participant.PhaseCommit: participant.OutcomeCommitted, participant.PhaseRollback: participant.OutcomeRolledBack,
	} {
		server := redistest.Start(t, redistest.Options{})
		f := openOn(t, server)
		var c *participant.Call
		for ttl := 100; c == nil; ttl *= 2 { // until the prepare is in time
			f.do(fmt.Sprintf("SET stock 10 PX %[1]d; SET witness 1 PX %[1]d", ttl))
			attempt := newBranch(commands(`{"op":"add","key":"stock","by":-3,"min":0}`))
			v, err := f.db.Prepare(t.Context(), attempt)
			if err != nil {
				t.Fatal(err)
			}
			if v.Vote == "yes" {
				c = attempt
			}
		}
		testkit.Await(t, "the witness expires", func() bool { return f.do("EXISTS witness") == "0" })
		server.Kill() // the log still has the expiry, which has passed
		if err := server.Restart(); err != nil {
			t.Fatal(err)
		}
		f = openOn(t, server)
		f.expect("GET stock", "10")
		f.finish(c, phase, outcome)
		f.expect("EXISTS stock", "0")
	}
}

func TestReservedFieldsDoNotExpire(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do("HSET h added 1 replaced 1 read 1")
	const (
		at, query = "12345678901234", "HPEXPIRETIME h FIELDS 3 added replaced read"
		list      = `{"op":"add","key":"h","field":"added","by":1},{"op":"set","key":"h","field":"replaced","value":"2"},{"op":"get","key":"h","field":"read"}`
	)
	if f.do("COMMAND INFO HPEXPIREAT") == "[<nil>]" {
		// Fields cannot expire before Redis 7.4, and the agent must not depend on the commands for that.
		// `make test-servers` runs the rest on Valkey.
		f.commit(f.prepare(list))
		f.expect("HMGET h added replaced read", "[2 2 1]")
		return
	}
	f.do("HPEXPIREAT h " + at + " FIELDS 3 added replaced read")
	c := f.prepare(list)
	f.expect(query, "[-1 -1 -1]")
	f.rollback(c)
	f.expect(query, "["+at+" "+at+" "+at+"]")
	f.commit(f.prepare(list))
	f.expect(query, "["+at+" -1 "+at+"]")
	c = f.prepare(list)
	f.do("SET h replaced-by-another-client")
	f.rollback(c)
	f.expectNothingHeld()
}

func TestCommitMergesOrReportsWritesByOtherClients(t *testing.T) {
	t.Parallel()
	const list = `{"op":"push","key":"log","value":"sold"},{"op":"get","key":"price","expect":"5"},` +
		`{"op":"add","key":"stock","by":-3,"min":0},{"op":"delete","key":"coupon","expect":"unused"}`
	for foreign, stock := range map[string]string{ // the stock after the commit; empty if that is impossible
		"DECRBY stock 7": "0", "SET price 6": "7", "RPUSH log other": "7",
		"DECRBY stock 8": "", "DEL stock": "", "SET stock many": "", "SET coupon used": "", "SET log text": "",
	} {
		t.Run(foreign, func(t *testing.T) {
			f := newFixture(t)
			f.do("SET stock 10; SET coupon unused; SET price 5 PXAT " + farFuture)
			c := f.prepare(list)
			f.do(foreign)
			if stock != "" {
				f.commit(c)
				f.expect("GET stock; EXISTS coupon; LINDEX log -1", stock+"; 0; sold")
				return
			}
			const snapshot = "MGET stock coupon; TYPE log"
			before := f.do(snapshot)
			f.finish(c, participant.PhaseCommit, participant.OutcomeRolledBack)
			f.expect(snapshot+"; PEXPIRETIME price", before+"; "+farFuture)
			f.expectNothingHeld()
			// The outcome is final, even if the cause goes away.
			f.do("SET stock 10; SET coupon unused; DEL log")
			f.finish(c, participant.PhaseCommit, participant.OutcomeRolledBack)
			if o, err := f.db.Status(t.Context(), c); o != participant.OutcomeRolledBack {
				t.Errorf("status: %s, %v", o, err)
			}
			if metrictest.Value(f, f.registry, "assent_agent_failed_commits_total") != 1 || !strings.Contains(f.log.String(), c.Transaction) {
				t.Errorf("the failed commit was not reported once; log: %s", f.log)
			}
		})
	}
}
