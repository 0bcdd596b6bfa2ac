//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/porttest"
)

const checkoutDir = "../../../examples/checkout"

var checkoutServer = sync.OnceValues(func() (string, error) { return buildProgram("examples/checkout", "current") })

// TestGRPCGuide runs the guide's commands, with other ports. The committed descriptor set stands in for protoc.
func TestGRPCGuide(t *testing.T) {
	t.Parallel()
	const page = "docs/guides/grpc.md"
	dir, err := filepath.Abs(checkoutDir)
	if err != nil {
		t.Fatal(err)
	}
	steps := strings.NewReplacer(
		"make build\n", "",
		"scripts/go.sh build -o bin/checkout ./examples/checkout", "ln -s '"+must(t, checkoutServer)+"' bin/checkout",
		"127.0.0.1:50051", porttest.Address(t),
	).Replace(strings.Join(blocks(t, page, "", ""), "\n"))
	out := runExamples(t, "sh", []string{"set -eu", curlFunction(t), "ln -s '" + filepath.Dir(dir) + "' examples", steps})
	rest := out
	for line := range strings.Lines(strings.Join(blocks(t, page, "text", ""), "")) {
		for part := range strings.SplitSeq(strings.TrimSpace(line), "…") {
			var found bool
			if _, rest, found = strings.Cut(rest, part); !found {
				t.Fatalf("%s is missing in:\n%s", line, out)
			}
		}
	}

	var source []byte
	for _, name := range []string{"checkout.proto", "once.go", "services.go", "cases.yaml"} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		source = append(source, text...)
	}
	for _, shown := range slices.Concat(blocks(t, page, "proto", ""), blocks(t, page, "go", ""), blocks(t, page, "yaml", "")) {
		if !strings.Contains(string(source), shown) {
			t.Errorf("not in the example:\n%s", shown)
		}
	}
}
