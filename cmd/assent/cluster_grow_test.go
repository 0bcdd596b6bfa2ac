package main

import (
	"slices"
	"strings"
	"testing"
)

func TestClusterGrowCommand(t *testing.T) {
	const (
		check  = `POST /v1/cluster:grow {"shards":2,"dry_run":true}`
		grow   = `POST /v1/cluster:grow {"shards":2}`
		status = `GET /v1/cluster`
		done   = "the cluster has 2 shards\n"
	)
	var (
		checked  = response{200, `{"shards":2,"state":"checked","changes":[{"kind":"agents","message":"Agents restart.","services":["a","b"]}]}`}
		growing  = response{200, `{"shards":2,"state":"growing"}`}
		grown    = response{200, `{"shards":2,"state":"grown"}`}
		down     = response{200, `{"shards":2,"state":"grown","changes":[{"kind":"agent_down","message":"Agents are down.","services":["a"]}]}`}
		rejected = response{409, refusedBy("CANNOT_GROW", "start it")}
		starting = response{503, refusedBy("NOT_READY", "wait")}
		unknown  = response{504, refusedBy("OUTCOME_UNKNOWN", "repeat")}
		noNode   = response{502, "bad gateway"}
		old      = response{200, `{"node":"n1","shards":1,"placement":[{"leader":"n1"}]}`}
		electing = response{200, `{"node":"n1","shards":2,"placement":[{"leader":"n1"},{}]}`}
		led      = response{200, `{"node":"n1","shards":2,"placement":[{"leader":"n1"},{"leader":"n1"}]}`}
	)
	for name, tc := range map[string]struct {
		flags, stdin string
		responses    []response
		requests     []string
		code         int
		out, err     string
	}{
		"check": {flags: "--check --yes", responses: []response{checked}, requests: []string{check}, out: "Agents restart.\n    Services: a, b\n"},
		"confirmed": {
			stdin: " Yes\n", responses: []response{checked, growing, led, grown}, requests: []string{check, grow, status, check},
			out: done, err: "Agents restart.",
		},
		"an agent comes back": {
			flags: "--yes -o json", responses: []response{checked, growing, led, down, grown},
			requests: []string{check, grow, status, check, check}, out: `{"shards":2,"state":"grown"}`, err: "agents are starting",
		},
		"an agent stays down": {
			flags: "--yes --within 0s", responses: []response{checked, growing, led, down},
			requests: []string{check, grow, status, check}, out: done, err: "Agents are down.\n    Services: a\n",
		},
		"an agent stays down, for a script": {
			flags: "--within 0s -o json", responses: []response{down, led, down},
			requests: []string{check, status, check}, out: `"kind":"agent_down"`,
		},
		"token expires before the agents are back": {
			flags: "--yes", responses: []response{checked, growing, led, {401, refusedBy("UNAUTHENTICATED", "")}},
			requests: []string{check, grow, status, check}, out: done, err: "cannot tell",
		},
		"declined": {stdin: "no\n", responses: []response{checked}, requests: []string{check}, code: exitRefused, err: "nothing was changed"},
		"no input": {responses: []response{checked}, requests: []string{check}, code: exitRefused, err: "--yes"},
		"rejected": {flags: "--yes", responses: []response{checked, rejected}, requests: []string{check, grow}, code: exitRefused, err: "start it"},
		"older node": {
			responses: []response{{404, refusedBy("NOT_FOUND", "")}}, requests: []string{check}, code: exitRefused, err: "upgrade every node",
		},
		"lost responses": {
			flags: "--yes -o json", responses: []response{checked, unknown, noNode, growing, led, grown},
			requests: []string{check, grow, grow, grow, status, check}, out: `{"shards":2,"state":"grown"}`,
		},
		"token expires after a lost response": {
			flags: "--yes", responses: []response{checked, unknown, {401, refusedBy("UNAUTHENTICATED", "")}},
			requests: []string{check, grow, grow}, code: exitUnknown, err: "may have begun",
		},
		"repeated during the restart": {
			responses: []response{starting, growing, old, noNode, electing, led, grown},
			requests:  []string{check, check, status, status, status, status, check}, out: done, err: "1 of 2 shards",
		},
		"out of time": {
			flags: "--yes --within 0s", responses: []response{checked, growing, electing}, requests: []string{check, grow, status},
			code: exitUnknown, err: "repeat the command",
		},
	} {
		t.Run(name, func(t *testing.T) {
			api, url := startFake(t, tc.responses...)
			code, out, errText := assent(t, tc.stdin, strings.Fields("cluster grow --shards 2 --retry-for 0s --url "+url+" "+tc.flags)...)
			if code != tc.code || !strings.Contains(out, tc.out) || !strings.Contains(errText, tc.err) {
				t.Errorf("exit code %d, output %q and %q; want %d, %q and %q", code, out, errText, tc.code, tc.out, tc.err)
			}
			if !slices.Equal(api.requests, tc.requests) {
				t.Errorf("requests = %q, want %q", api.requests, tc.requests)
			}
		})
	}
}
