package server

import (
	"math"
	"runtime"
	"strconv"
	"strings"
	"testing"
)

// allocated is the fewest bytes that f allocates in a few runs; other goroutines can only add to them.
func allocated(f func()) uint64 {
	least := uint64(math.MaxUint64)
	for range 3 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	return least
}

// Ten times as many elements in any collection of a request cost about ten times as much to decode
// and check, whether the request is accepted or not.
func TestRequestsGrowLinearly(t *testing.T) {
	const (
		submit, step, lock = "POST /v1/transactions", "POST " + someTransaction + "/operations", "POST " + someTransaction + "/locks"
		register           = "PUT /v1/services/a"
		action             = `{"actions":{"a":{"do":"http://h/d","undo":"http://h/u",`
	)
	s := newServer(t, &fake{}, Limits{})
	// In a body, LIST stands for the elements; in an element, # stands for its index.
	for _, c := range []struct{ request, body, element, want string }{
		{submit, operations("LIST"), `{"service":"s#","payload":1}`, "TOO_MANY_OPERATIONS"},
		{submit, operations("LIST"), `{"service":"a","action":"a","name":"n#","payload":1}`, "TOO_MANY_OPERATIONS"},
		{submit, operations(`{"service":"a","payload":1,"name":"n"},{"service":"b","payload":1,"after":[LIST]}`), `"n"`, "committed"},
		{submit, operations(`{"service":"a","payload":1,"locks":[LIST]}`), `{"key":"k/#"}`, "TOO_MANY_KEYS"},
		{submit, operations(`{"service":"a","payload":{LIST}}`), `"k#": 1`, "committed"},
		{step, `{"step":1,"operations":[LIST]}`, `{"service":"s#","action":"a","name":"n#","payload":1}`, "TOO_MANY_OPERATIONS"},
		{step, `{"step":1,` + someOperations + `,"locks":[LIST]}`, `{"service":"s#","key":"k"}`, "TOO_MANY_KEYS"},
		{lock, `{"step":1,"locks":[LIST]}`, `{"service":"s#","key":"k"}`, "TOO_MANY_KEYS"},
		{register, withHTTP(`"resources":[LIST]`), `"r#"`, "INVALID_SERVICE"},
		{register, withHTTP(`"capabilities":[LIST]`), `"tombstone"`, "active"},
		{register, `{"actions":{LIST}}`, `"a#":{"do":"http://h/d"}`, "INVALID_SERVICE"},
		{register, action + `"refused":[LIST]}}}`, "402", "INVALID_FIELD"},
		{register, action + `"done":[LIST]}}}`, "200", "INVALID_FIELD"},
		{register, action + `"undone":[LIST]}}}`, "404", "INVALID_FIELD"},
		{register, action + `"retry":[LIST]}}}`, "409", "INVALID_FIELD"},
	} {
		cost := func(n int) uint64 {
			elements := make([]string, n)
			for i := range elements {
				elements[i] = strings.ReplaceAll(c.element, "#", strconv.Itoa(i))
			}
			body := strings.Replace(c.body, "LIST", strings.Join(elements, ","), 1)
			verb, path, _ := strings.Cut(c.request, " ")
			return allocated(func() {
				if got := send(t, s, verb, path, body).Body.String(); !strings.Contains(got, c.want) {
					t.Fatalf("%s with %d: %.300s", c.body, n, got)
				}
			})
		}
		if few, many := cost(300), cost(3000); many > 25*few { // slices and maps grow in steps
			t.Errorf("%s of %s: %d bytes for 300, %d for 3000", c.body, c.element, few, many)
		}
	}
}
