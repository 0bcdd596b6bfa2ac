//go:build integration

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
)

// kafkaConsumerMain completes the guide's consumer. The handler fails at the value 1, and the program exits.
const kafkaConsumerMain = `package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/participant"
)

func main() {
	db, err := sql.Open("sqlite", "file:"+os.Args[1]+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(10000)&_txlock=immediate")
	if err == nil {
		err = consume(context.Background(), db, os.Args[2:], func(_ context.Context, _ *sql.Tx, r *kgo.Record) error {
			if string(r.Value) == "1" {
				return errors.New("the handler failed")
			}
			fmt.Printf("handled %s\n", r.Value)
			return nil
		})
	}
	fmt.Println(err)
}
`

// TestKafkaGuide runs the commands of the Kafka guide in one shell, changing only the ports, and then its
// consumer.
func TestKafkaGuide(t *testing.T) {
	t.Parallel()
	const page = "docs/guides/kafka.md"
	kafka := kafkatest.Start(t)
	dir := t.TempDir()
	bin := filepath.Join(dir, "bin")
	if err := os.Mkdir(bin, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(must(t, released), filepath.Join(bin, "assent")); err != nil {
		t.Fatal(err)
	}
	// Kafka's scripts are not published with its jars. They only run these classes.
	for name, class := range map[string]string{"kafka-topics.sh": "TopicCommand", "kafka-console-consumer.sh": "consumer.ConsoleConsumer"} {
		script := fmt.Sprintf("#!/bin/sh\nexec '%s' \"$@\"\n", strings.Join(kafka.Java("org.apache.kafka.tools."+class).Args, "' '"))
		if err := os.WriteFile(filepath.Join(bin, name), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	rest, grpc := porttest.Address(t), porttest.Address(t)
	script := strings.NewReplacer(
		"make build\n", "", // replaced by the symbolic link
		"assent serve", "assent serve --http "+rest+" --grpc "+grpc,
		"127.0.0.1:7070", rest, "127.0.0.1:9092", kafka.Addr,
		// A validation that takes over a second passes, so on a loaded machine the first may not refuse.
		"curl -s 127.0.0.1:7070/v1/transactions", "submit "+rest+"/v1/transactions",
	).Replace(strings.Join(blocks(t, page, "", ""), "\n"))
	const submit = `submit() {
		if [[ $* != *odrers* ]]; then curl -s "$@"; return; fi
		for _ in 1 2 3 4 5; do curl -s "$@" | grep ACTION_REFUSED && return; sleep 1; done
	}
	`

	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", "set -euo pipefail\n"+submit+script+"wait")
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL=http://"+rest, "PATH="+bin+":"+os.Getenv("PATH"))
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children can be killed with it
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	shell.WaitDelay = time.Second
	out, err := shell.CombinedOutput()
	if shell.Process != nil {
		_ = shell.Cancel()
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	checkGuideOutput(t, page, out, `"state":"committed"`, `{"paid":true}`)

	// Append a duplicate of the message, and one that makes the consumer's handler fail.
	records, err := kafka.Read(ctx, "orders")
	if err != nil || len(records) != 1 {
		t.Fatalf("the topic has %d records (error: %v)", len(records), err)
	}
	client, err := kafka.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	duplicate, last := *records[0], *records[0]
	last.Value, last.Headers = []byte("1"), slices.Clone(last.Headers)
	for i := range last.Headers {
		last.Headers[i].Value = []byte("another")
	}
	if err := client.ProduceSync(ctx, &duplicate, &last).FirstErr(); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "main.go")
	if err := os.WriteFile(program, []byte(kafkaConsumerMain+blocks(t, page, "go", "func consume")[0]), 0o600); err != nil {
		t.Fatal(err)
	}
	// The second run gets the failed record again, because its offset was not committed.
	for _, want := range []string{fmt.Sprintf("handled %s\nthe handler failed\n", records[0].Value), "the handler failed\n"} {
		run := exec.CommandContext(ctx, "go", "run", program, filepath.Join(dir, "billing.db"), kafka.Addr)
		run.WaitDelay = time.Second
		if out, err := run.CombinedOutput(); err != nil || string(out) != want {
			t.Fatalf("the consumer printed %q (error: %v), want %q", out, err, want)
		}
	}
}
