// Command patterns runs one of the patterns of examples/patterns/README.md against a coordinator:
//
//	scripts/go.sh run ./examples/patterns saga
//
// Each pattern has its own file. It starts the services that it needs, and runs transactions that commit
// and transactions that abort.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
)

var patterns = map[string]func(context.Context, *env) error{
	"saga": saga, "payment": payment, "outbox": outbox, "tcc": tcc,
}

func main() {
	if err := run(context.Background(), os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	if len(args) != 1 || patterns[args[0]] == nil {
		return errors.New("name one pattern: saga, payment, outbox or tcc")
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	s, err := newEnv(ctx, out)
	if err != nil {
		return err
	}
	return errors.Join(patterns[args[0]](ctx, s), s.close(ctx))
}
