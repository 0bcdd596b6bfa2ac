package main

import (
	"strings"
	"testing"
)

func TestRemoveSaysWhatRemains(t *testing.T) {
	const forecast = "shards have only 1 of 3 voters. The cluster then survives no failure"
	status := response{200, strings.Replace(aCluster, `"shards":2,`, `"shards":2,"replicas":3,`, 1)}
	for _, c := range []struct {
		args     string
		removal  response
		code     int
		requests string
		want     []string
	}{
		{"n2 --dry-run", status, exitOK, "", []string{forecast}},
		{"n9 --dry-run", status, exitRefused, "", []string{`no node "n9"`}},
		{"n2", status, exitOK, "DELETE /v1/cluster/nodes/n2", []string{forecast}},
		{"n3", status, exitOK, "DELETE /v1/cluster/nodes/n3", []string{"n3 is being removed (continues in the background): it has replicas of shards (0)"}},
		{"n1", response{409, refusedBy("MEMBER_IN_USE", "let another join")}, exitRefused, "DELETE /v1/cluster/nodes/n1", []string{"let another join"}},
	} {
		f, url := startFake(t, status, c.removal)
		code, out, errText := assent(t, "", strings.Fields("cluster remove "+c.args+" --url "+url)...)
		if sent := strings.TrimSpace(strings.Join(f.requests[1:], " ")); code != c.code || sent != c.requests {
			t.Errorf("%s: exit code %d after %q", c.args, code, f.requests)
		}
		for _, want := range c.want {
			if !strings.Contains(out+errText, want) {
				t.Errorf("%s: %q is not in:\n%s%s", c.args, want, out, errText)
			}
		}
	}
}

func TestClusterCommandsShowWhatBecomesOfARemoval(t *testing.T) {
	waiting := strings.Replace(aCluster, `"state":"leaving"`, `"state":"leaving","down":true,"removal_obstacle":"n2 is down"`, 1)
	for _, c := range []struct{ args, cluster, want string }{
		{"status", waiting, "leaving, down"},
		{"status", waiting, "The removal of n3 waits, because n2 is down"},
		{"remove n3 --wait --within 1ns", waiting, "and waits because n2 is down"},
		{"status", strings.Replace(aCluster, `"node":"n1",`, `"node":"n4","removed":true,`, 1), "n4 was REMOVED from the cluster"},
	} {
		_, url := startFake(t, response{200, c.cluster}, response{200, c.cluster}, response{200, c.cluster})
		if _, out, errText := assent(t, "", strings.Fields("cluster "+c.args+" --url "+url)...); !strings.Contains(out+errText, c.want) {
			t.Errorf("%s: %q is not in:\n%s%s", c.args, c.want, out, errText)
		}
	}
}
