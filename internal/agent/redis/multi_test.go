//go:build integration

package redis

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The keys of the comparison, by the type that most commands assume for them.
var (
	stringKeys   = []string{"s", "é\x00\"/"}
	comparedKeys = append([]string{"hash", "list", "stream"}, stringKeys...)
	sampleValues = []string{"0", "1", "7", "-3", "41", "99999999999999", "007", "", "🙂\x00\r\n"}
)

// pairedCommand is one of the agent's commands, with the plain commands that mean the same.
type pairedCommand struct {
	payload map[string]any
	plain   [][]any
	read    []any // returns the command's result afterwards; nil if the result is always null
}

func pick[T any](r *rand.Rand, list []T) T { return list[r.IntN(len(list))] }

// randomCommand returns a command that usually suits the type of its key. A set always does, because the agent refuses
// to replace a key of another type, unlike SET.
func randomCommand(r *rand.Rand) pairedCommand {
	key, field, value, by := pick(r, stringKeys), pick(r, []string{"f", ""}), pick(r, sampleValues), r.IntN(11)-5
	get, hget := []any{"GET", key}, []any{"HGET", "hash", field}
	type object = map[string]any
	if r.IntN(40) == 0 {
		return pairedCommand{object{"op": "add", "key": "list", "by": by}, [][]any{{"INCRBY", "list", by}}, []any{"GET", "list"}}
	}
	victim := pick(r, comparedKeys)
	return pick(r, []pairedCommand{
		{object{"op": "get", "key": key}, nil, get},
		{object{"op": "set", "key": key, "value": value}, [][]any{{"SET", key, value}}, get},
		{object{"op": "set", "key": key, "value": value, "ttl": "1h"}, [][]any{{"SET", key, value, "EX", 3600}}, get},
		{object{"op": "add", "key": key, "by": by}, [][]any{{"INCRBY", key, by}}, get},
		{object{"op": "add", "key": key, "by": by, "ttl": "1h"}, [][]any{{"SET", key, 0, "NX", "EX", 3600}, {"INCRBY", key, by}}, get},
		{object{"op": "delete", "key": victim}, [][]any{{"DEL", victim}}, nil},
		{object{"op": "get", "key": "hash", "field": field}, nil, hget},
		{object{"op": "set", "key": "hash", "field": field, "value": value}, [][]any{{"HSET", "hash", field, value}}, hget},
		{object{"op": "add", "key": "hash", "field": field, "by": by}, [][]any{{"HINCRBY", "hash", field, by}}, hget},
		{object{"op": "delete", "key": "hash", "field": field}, [][]any{{"HDEL", "hash", field}}, nil},
		{object{"op": "push", "key": "list", "value": value}, [][]any{{"RPUSH", "list", value}}, nil},
		{object{"op": "append", "key": "stream", "fields": object{field: value}}, [][]any{{"XADD", "stream", "*", field, value}}, nil},
	})
}

// randomData returns the commands that replace the data.
func randomData(r *rand.Rand) [][]any {
	setup := [][]any{{"DEL", "hash", "list", "stream", stringKeys[0], stringKeys[1]}, {"RPUSH", "list", "old"}}
	for _, command := range [][]any{
		{"SET", stringKeys[0], pick(r, sampleValues)},
		{"SET", stringKeys[1], pick(r, sampleValues)},
		{"HSET", "hash", "f", pick(r, sampleValues)},
		{"HSET", "hash", "", pick(r, sampleValues)},
		{"XADD", "stream", "1-1", "old", "1"},
	} {
		if r.IntN(3) > 0 {
			setup = append(setup, command)
		}
	}
	for _, key := range comparedKeys {
		if r.IntN(2) == 0 {
			setup = append(setup, []any{"PEXPIREAT", key, farFuture})
		}
	}
	return setup
}

// multi runs commands in MULTI and EXEC. It returns their responses, and whether all of them succeeded.
func multi(t *testing.T, client *goredis.Client, list [][]any) (responses []any, ok bool) {
	t.Helper()
	pipe := client.TxPipeline()
	for _, command := range list {
		pipe.Do(t.Context(), command...)
	}
	done, _ := pipe.Exec(t.Context()) // each command keeps its error
	ok = true
	for _, command := range done {
		response, err := command.(*goredis.Cmd).Result()
		if _, fromServer := errors.AsType[goredis.Error](err); !fromServer {
			testkit.NoError(t, err)
		}
		responses, ok = append(responses, response), ok && (err == nil || errors.Is(err, goredis.Nil))
	}
	return responses, ok
}

// dump describes the compared keys. It leaves out what depends on the clock: the ids in a stream, and the time of a new expiry.
func dump(t *testing.T, client *goredis.Client) string {
	t.Helper()
	text, err := client.Eval(t.Context(), `local state = {}
		for _, key in ipairs(KEYS) do
			local kind, at, data = redis.call('TYPE', key).ok, redis.call('PEXPIRETIME', key), false
			if kind == 'string' then data = redis.call('GET', key) end
			if kind == 'hash' then data = {redis.call('HLEN', key), redis.call('HMGET', key, 'f', '')} end
			if kind == 'list' then data = redis.call('LRANGE', key, 0, -1) end
			if kind == 'stream' then
				data = {}
				for i, entry in ipairs(redis.call('XRANGE', key, '-', '+')) do data[i] = entry[2] end
			end
			table.insert(state, {key, kind, at < 0 and 'no expiry' or at == tonumber(ARGV[1]) and 'old expiry' or 'new expiry', data})
		end
		return cjson.encode(state)`, comparedKeys, farFuture).Text()
	testkit.NoError(t, err)
	return text
}

// Where a command of MULTI fails, the agent must vote no and change nothing.
func TestRandomBranchesMatchMulti(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	_, reference := newDatabase(t)
	endings := map[string]int{}
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		setup := randomData(r)
		multi(t, f.direct, setup)
		multi(t, reference, setup)
		want := dump(t, reference)

		var payloads []string
		var plain [][]any
		var resultAt []int // the index in plain of each command's result
		for range 1 + r.IntN(6) {
			c := randomCommand(r)
			encoded, err := json.Marshal(c.payload)
			testkit.NoError(t, err)
			if c.read == nil {
				c.read = []any{"GET", "missing"}
			}
			payloads, plain = append(payloads, string(encoded)), append(append(plain, c.plain...), c.read)
			resultAt = append(resultAt, len(plain)-1)
		}
		responses, valid := multi(t, reference, plain)

		ending := pick(r, []string{"commit", "commit", "one-phase", "rollback"})
		call := newBranch(commands(strings.Join(payloads, ",")))
		call.OnePhase = ending == "one-phase"
		where := fmt.Sprintf("seed %d, %s of %s after %q", seed, ending, payloads, setup)
		v, err := f.db.Prepare(t.Context(), call)
		if err != nil || (v.Vote != "no") != valid {
			t.Fatalf("%s: vote %+v, %v; MULTI returned %q", where, v, err, responses)
		}
		switch {
		case !valid:
			ending = "refusal"
		case ending == "rollback":
			f.rollback(call)
		default:
			f.commit(call)
			want = dump(t, reference)
		}
		endings[ending]++
		if got := dump(t, f.direct); got != want {
			t.Fatalf("%s:\ngot  %s\nwant %s", where, got, want)
		}
		f.expectNothingHeld()
		if !valid {
			continue
		}
		var result struct{ Commands []struct{ Value any } }
		testkit.NoError(t, json.Unmarshal(v.Results[0], &result))
		for i, at := range resultAt {
			if got := result.Commands[i].Value; got != responses[at] {
				t.Fatalf("%s: command %d returned %q, want %q", where, i, got, responses[at])
			}
		}
	}
	if len(endings) != 4 {
		t.Errorf("the seeds do not cover every ending: %v", endings)
	}
}
