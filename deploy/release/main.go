// Command release builds the release artifacts from the enclosing checkout. See README.md for usage.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// timeout is the overall timeout. It allows for compiling every target with a cold cache on a small machine.
const timeout = 2 * time.Hour

func main() {
	var o options
	flag.StringVar(&o.root, "root", "..", "the checkout")
	flag.StringVar(&o.out, "out", "../dist", "where the files go; those of an earlier release there are replaced")
	flag.StringVar(&o.version, "version", "", "such as v1.2.3 (default: the commit's tag, or its pseudo-version)")
	flag.StringVar(&o.targets, "targets", "", fmt.Sprint("some of ", allTargets, " and ", allSDKs, " (default: all)"))
	flag.StringVar(&o.push, "push", "", "repository to push the image to, such as registry.example.com/assent")
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(o options) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return release(ctx, o, os.Stdout)
}
