// Command release is built against the source of a release. With the argument "level", it prints the release's log level.
// Otherwise it applies the replay.Logs on its input, and prints the steps of each. Input and output are in gob.
package main

import (
	"encoding/gob"
	"fmt"
	"os"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim/records/replay"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() (err error) {
	out := gob.NewEncoder(os.Stdout)
	if os.Args[1] == "level" {
		return out.Encode(uint32(txn.Level))
	}
	var logs []*replay.Log
	if err := gob.NewDecoder(os.Stdin).Decode(&logs); err != nil {
		return err
	}
	steps := make([][]replay.Step, len(logs))
	for i, l := range logs {
		if steps[i], err = l.Apply(); err != nil {
			return err
		}
	}
	return out.Encode(steps)
}
