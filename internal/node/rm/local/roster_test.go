package local

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestAgentsAreRememberedUntilTheirMarkersAreDeleted(t *testing.T) {
	data := t.TempDir()
	restart := func(want string, services ...string) *Transport {
		t.Helper()
		node := new(Transport)
		if err := node.RecordAgents(data, services); err != nil || fmt.Sprint(node.Agents()) != want {
			t.Fatalf("with %q: got %v, %v, want %s", services, node.Agents(), err, want)
		}
		return node
	}
	restart("[]")
	restart("[{bank false} {shop false}]", "shop", "bank", "shop")
	restart("[{bank true} {shop true}]")
	node := restart("[{shop false} {bank true}]", "shop")
	if err := os.Remove(filepath.Join(data, "agents-seen", "bank")); err != nil || len(node.Agents()) != 1 {
		t.Errorf("after deleting a marker: got %v, %v", node.Agents(), err)
	}
}
