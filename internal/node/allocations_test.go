//go:build !race

// The race detector changes the number of allocations.

package node

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// maxCommitAllocations is about 10% above the count that the test logs. Raise it only for a change that is worth
// making every transaction more expensive.
const maxCommitAllocations = 307

// Small costs add up from release to release. CPU time varies too much to show them, but allocations repeat.
// The count covers the whole process, so the test is not parallel, and its client and participants allocate nothing.
func TestTwoPhaseCommitAllocations(t *testing.T) {
	n, err := New(t.Context(), Config{Data: t.TempDir(), Name: "n1", HTTP: "127.0.0.1:0", History: history.Config{MaxAge: time.Hour}})
	testkit.NoError(t, err)
	defer func() { testkit.NoError(t, n.Close()) }()
	testkit.NoError(t, n.Open(t.Context()))
	testkit.Await(t, "the node is ready", func() bool { return n.Health().Ready })
	for _, name := range []string{"a", "b"} {
		urls := fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}}`, serveYesVotes(t))
		status, body := testkit.Send(t.Context(), t, http.MethodPut, fmt.Sprintf("http://%s/v1/services/%s", n.HTTP, name), urls)
		if status != http.StatusOK {
			t.Fatalf("register %s: status %d, %s", name, status, body)
		}
	}
	client, err := net.Dial("tcp", n.HTTP.String())
	testkit.NoError(t, err)
	defer client.Close()
	responses := bufio.NewReader(client)

	counts := make([]uint64, 200)
	for i := range counts {
		request := httpMessage("POST /v1/transactions HTTP/1.1\r\nHost: "+n.HTTP.String(), fmt.Sprintf(
			`{"idempotency_key":"transfer/%[1]d","wait":"completed","operations":[
				{"service":"a","payload":-1,"locks":[{"key":"accounts/%[1]d"}]},
				{"service":"b","payload":1,"locks":[{"key":"accounts/%[1]d"}]}]}`, i))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := client.Write(request)
		testkit.NoError(t, err)
		body, err := readHTTPBody(responses)
		runtime.ReadMemStats(&after)
		if err != nil || !bytes.Contains(body, []byte(`"state":"committed"`)) {
			t.Fatalf("transfer %d: %v, %s", i, err, body)
		}
		counts[i] = after.Mallocs - before.Mallocs
	}

	// The lower quartile leaves out the warm-up, and the commits that coincide with the node's periodic work.
	slices.Sort(counts)
	got := counts[len(counts)/4]
	t.Logf("one commit takes %d allocations", got)
	if got > maxCommitAllocations {
		t.Errorf("want at most %d: find the new ones with -memprofile and -memprofilerate=1", maxCommitAllocations)
	}
}

// serveYesVotes starts a participant that accepts every call, and returns its URL.
func serveYesVotes(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	yes := httpMessage("HTTP/1.1 200 OK", `{"vote":"yes","outcome":"committed"}`) // for a prepare or a commit
	respond := func(conn net.Conn) {
		defer conn.Close()
		calls := bufio.NewReader(conn)
		for {
			if _, err := readHTTPBody(calls); err != nil {
				return
			}
			_, _ = conn.Write(yes) // after an error, the next read fails too
		}
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go respond(conn)
		}
	}()
	return "http://" + listener.Addr().String()
}

func httpMessage(head, body string) []byte {
	return fmt.Appendf(nil, "%s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", head, len(body), body)
}

// readHTTPBody reads a request or response that has a Content-Length. The body is valid until the next read.
func readHTTPBody(r *bufio.Reader) ([]byte, error) {
	length := 0
	for {
		line, _, err := r.ReadLine()
		if value, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			length, err = strconv.Atoi(string(value))
		}
		if err != nil {
			return nil, err
		}
		if len(line) == 0 {
			body, err := r.Peek(length)
			_, _ = r.Discard(len(body)) // buffered bytes can always be discarded
			return body, err
		}
	}
}
