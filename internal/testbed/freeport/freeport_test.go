//go:build deep

package freeport

import (
	"net"
	"testing"
)

// Two processes never get the same address, even while nothing listens on it.
func TestAddressIsUniqueAcrossProcesses(t *testing.T) {
	var processes [2]portAllocator
	given := map[string]bool{}
	for range 300 { // more than a range has
		for i := range processes {
			address, err := processes[i].allocate()
			if err != nil {
				t.Fatal(err)
			}
			if given[address] {
				t.Fatal(address, " is given twice")
			}
			given[address] = true
		}
	}
	for i := range processes {
		for _, l := range processes[i].ranges {
			if err := l.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestProbeFindsAServer(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	if probe(server.Addr().(*net.TCPAddr).Port) == nil {
		t.Errorf("%s counts as free while a server listens on it", server.Addr())
	}
}
