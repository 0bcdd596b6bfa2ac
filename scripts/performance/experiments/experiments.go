// Package experiments holds the measurements that only Assent's developers need, and that `assent bench` therefore lacks.
// Each has a file of its own, and uses the workload and the audit of internal/bench.
//
//	make build performance ARGS='experiment batching -rounds 3'
package experiments

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/assent-tx/assent/internal/bench"
)

const usage = `usage: performance experiment NAME [FLAGS]

  suite        compare a single node with its goals, in about three minutes; ignores the flags of the load
  by-hand      compare with a hand-written coordinator that logs to -dsn, where it recreates the schema assent_bench
  restate      compare sagas with Restate; scripts/performance/restate/run.sh prepares and starts it
  protection   the cost of -tls, of -token, or of both
  batching     batched and unbatched calls at 1 and 256 Go clients, to HTTP services or to the databases in -dsn
  idempotency  the cost of a new idempotency key for each transaction, with -records keys in the archive
  lookups      lookups by label among -records records, and among a hundredth of them

The nodes keep their data in the temporary directory, so TMPDIR selects the disk.
`

// report is the result of an experiment.
type report interface{ Print(w io.Writer) }

// options holds the flags.
type options struct {
	cfg        bench.Config
	dsns       []string
	protection Protection
	records    int
	restate    string
	output     string
}

func (o *options) flags() *flag.FlagSet {
	f := flag.NewFlagSet("experiment", flag.ContinueOnError)
	f.StringVar(&o.cfg.Binary, "assent", "bin/assent", "the path of the assent binary")
	f.IntVar(&o.cfg.Nodes, "nodes", 1, "the number of nodes")
	f.IntVar(&o.cfg.Shards, "shards", 1, "the number of shards")
	f.IntVar(&o.cfg.Concurrency, "concurrency", 64, "the number of clients")
	f.IntVar(&o.cfg.Branches, "branches", 2, "the participants of each transaction")
	f.IntVar(&o.cfg.Keys, "keys", 1, "the locks of each operation")
	f.IntVar(&o.cfg.Payload, "payload", 64, "the bytes of each operation's payload")
	f.IntVar(&o.cfg.Rounds, "rounds", 5, "the number of rounds of each side")
	f.DurationVar(&o.cfg.Duration, "duration", 20*time.Second, "the time for all rounds of one side")
	f.DurationVar(&o.cfg.Warmup, "warmup", 2*time.Second, "the time for which each side runs before it is measured")
	f.Func("dsn", "a PostgreSQL database; for batching, one for each participant", func(dsn string) error {
		o.dsns = append(o.dsns, dsn)
		return nil
	})
	f.BoolVar(&o.cfg.Apart, "separate-agents", false, "run each database's agent in its own process")
	f.BoolVar(&o.protection.TLS, "tls", false, "use TLS on every connection")
	f.BoolVar(&o.protection.Token, "token", false, "authenticate the clients, and sign the calls")
	f.IntVar(&o.records, "records", 5_000_000, "the records in the archive, at about 250 bytes each")
	f.StringVar(&o.restate, "restate", "", "the directory with Restate's server and worker")
	f.StringVar(&o.output, "output", "text", "text or json")
	return f
}

// Run runs the experiment that args names and configures, and writes its report to out.
func Run(ctx context.Context, args []string, out, progress io.Writer) error {
	var o options
	flags := o.flags()
	flags.SetOutput(progress)
	flags.Usage = func() {
		fmt.Fprint(progress, usage, "\n")
		flags.PrintDefaults()
	}
	if len(args) == 0 || args[0] == "-h" {
		flags.Usage()
		return nil
	}
	if err := flags.Parse(args[1:]); err != nil {
		return err
	}
	switch {
	case flags.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case min(o.cfg.Concurrency, o.cfg.Branches, o.cfg.Rounds) < 1:
		return errors.New("-concurrency, -branches and -rounds must be at least 1")
	case o.output != "text" && o.output != "json":
		return errors.New("-output must be text or json")
	}
	r, err := o.run(ctx, args[0], progress)
	if err != nil {
		return err
	}
	if o.output == "text" {
		r.Print(out)
		return nil
	}
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return encoder.Encode(r)
}

func (o *options) run(ctx context.Context, name string, progress io.Writer) (report, error) {
	switch name {
	case "suite":
		return runSuite(ctx, o.cfg.Binary, progress)
	case "by-hand":
		if len(o.dsns) != 1 {
			return nil, errors.New("by-hand needs one -dsn")
		}
		return runByHand(ctx, o.cfg, o.dsns[0], progress)
	case "restate":
		return runRestate(ctx, o.cfg, o.restate, progress)
	case "protection":
		return runProtected(ctx, o.cfg, o.protection, progress)
	case "batching":
		o.cfg.DSNs = o.dsns
		return runBatching(ctx, o.cfg, progress)
	case "idempotency":
		return runIdempotency(ctx, o.cfg, o.records, progress)
	case "lookups":
		return runLookups(ctx, o.cfg.Binary, o.records, progress)
	}
	return nil, fmt.Errorf("unknown experiment %q: -h lists them", name)
}

func scratchDir() (string, error) { return os.MkdirTemp("", "assent-bench-") }
