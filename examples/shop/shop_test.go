//go:build integration

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestReadmeQuotesTheShopsFiles(t *testing.T) {
	for language, file := range map[string]string{"go": "order.go", "yaml": "payments.yaml"} {
		for _, page := range []string{"README.md", "../../README.md"} {
			if excerpt := readmeBlock(t, page, language); !strings.Contains(read(t, file), excerpt) {
				t.Errorf("%s does not contain what %s quotes:\n%s", file, page, excerpt)
			}
		}
	}
}

func TestShopRunsAsTheReadmeSays(t *testing.T) {
	address, mail, coordinator := porttest.Address(t), porttest.Address(t), porttest.Address(t)
	banner, interrupt := start(t, script(t, address, mail, coordinator))
	dir := regexp.MustCompile(`/tmp/assent-shop\.\w+`).FindString(banner)
	if log := banner + read(t, dir+"/assent.log"); strings.Contains(log, "WARN") || strings.Contains(log, "ERROR") {
		t.Errorf("the shop starts with a warning:\n%s", log)
	}

	for _, step := range strings.Split(readmeBlock(t, "README.md", "console"), "$ ")[1:] {
		command, want, _ := strings.Cut(step, "\n")
		command = strings.ReplaceAll(command, "127.0.0.1:8080", address)
		got := shell(t, command+" --retry 5") // after a 503 on a busy computer
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s printed %q, want %q", command, got, want)
		}
	}
	for form, want := range map[string]int{
		"id=1&customer=alice&item=book&quantity=2":  409,
		"id=3&customer=alice&item=pen&quantity=2":   422,
		"id=3&customer=alice&item=car&quantity=1":   422,
		"id=3&customer=eve&item=book&quantity=1":    422,
		"id=3&customer=alice&item=book&quantity=-1": 400,
		"id=3&customer=a/b&item=book&quantity=1":    400,
		"customer=alice&item=book&quantity=1":       400,
	} {
		if got := post(t, address, form); got != want {
			t.Errorf("%s: status %d, want %d", form, got, want)
		}
	}

	var clicks sync.WaitGroup
	statuses := make([]int, 4)
	for i := range statuses {
		clicks.Go(func() { statuses[i] = post(t, address, "id=1&customer=bob&item=pen&quantity=1") })
	}
	clicks.Wait()
	slices.Sort(statuses)
	if !slices.Equal(statuses, []int{200, 200, 200, 201}) {
		t.Errorf("simultaneous clicks got %v, want one 201 and otherwise 200", statuses)
	}

	out, err := script(t, porttest.Address(t), porttest.Address(t), coordinator).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "COORDINATOR_PORT=") {
		t.Errorf("a second shop on the same coordinator's port: %v: %s", err, out)
	}

	show := regexp.MustCompile(`psql .*`).FindString(banner)
	awaitOutput(t, show+" -At", ""+
		"alice|1|book|1|30\nbob|1|pen|1|5\n"+ // orders
		"alice|1|30\nbob|1|5\n"+ // receipts
		"alice|70\nbob|95\n"+ // accounts
		"book|9\npen|0\n") // stock

	psql, _, _ := strings.Cut(show, " -f ")
	t.Run("an order without its payment is not reported as placed", func(t *testing.T) {
		// The agent then finds no mark, as if it used a copy of the database.
		shell(t, psql+` -c "
			CREATE FUNCTION lose_mark() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN DELETE FROM assent_local.decision WHERE txn = NEW.txn; RETURN NULL; END';
			CREATE TRIGGER lose_mark AFTER INSERT ON assent_local.decision FOR EACH ROW WHEN (NEW.committed) EXECUTE FUNCTION lose_mark()"`)
		for _, request := range []string{"the order", "its retry"} {
			if got := post(t, address, "id=4&customer=bob&item=book&quantity=1"); got != http.StatusInternalServerError {
				t.Errorf("%s: status %d, want 500", request, got)
			}
		}
		awaitOutput(t, psql+` -Atc "SELECT total FROM orders WHERE id = '4'"`, "30\n")
		shell(t, psql+` -c "DROP TRIGGER lose_mark ON assent_local.decision"`)
	})
	t.Run("a missing grant does not ask for a retry", func(t *testing.T) {
		// The shop's role is a superuser, so a trigger raises the error.
		shell(t, psql+` -c "
			CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege; END';
			CREATE TRIGGER deny BEFORE INSERT ON assent_local.decision FOR EACH ROW WHEN (NEW.committed) EXECUTE FUNCTION deny()"`)
		if got := post(t, address, "id=5&customer=bob&item=book&quantity=1"); got != http.StatusInternalServerError {
			t.Errorf("status %d, want 500", got)
		}
		shell(t, psql+` -c "DROP TRIGGER deny ON assent_local.decision"`)
	})
	t.Run("a payment without its order is not reported as placed", func(t *testing.T) {
		shell(t, psql+` -c "DELETE FROM orders WHERE customer = 'alice'"`) // as after a failover to a lagging standby
		if got := post(t, address, "id=1&customer=alice&item=book&quantity=1"); got != http.StatusInternalServerError {
			t.Errorf("status %d, want 500", got)
		}
	})

	for _, database := range []string{"misspelled", "payments"} {
		wrong := exec.CommandContext(t.Context(), dir+"/bin/shop", "-listen", address, "-mail-listen", mail)
		wrong.Env = []string{"ASSENT_ENDPOINTS=http://" + coordinator, "SHOP_DSN=user=postgres host=" + dir + "/pg dbname=" + database}
		if out, _ := wrong.CombinedOutput(); !strings.Contains(string(out), "does not exist") {
			t.Errorf("a shop on the database %s stopped with: %s", database, out)
		}
	}

	postgres, _, _ := strings.Cut(read(t, dir+"/pg/data/postmaster.pid"), "\n")
	interrupt()
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("%s is left after Ctrl-C: %v", dir, err)
	}
	awaitOutput(t, "ps -o stat= -p "+postgres+" | grep -v Z || true", "")
	for _, a := range []string{address, mail, coordinator} {
		if conn, err := net.Dial("tcp", a); err == nil {
			conn.Close()
			t.Errorf("%s is still open after Ctrl-C", a)
		}
	}
}

// script returns the README's command, with settings in its environment that it must ignore.
func script(t *testing.T, shop, mail, coordinator string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), 9*time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, regexp.MustCompile(`(?m)^examples/\S+`).FindString(read(t, "README.md")))
	cmd.Dir = "../.."
	port := func(address string) string { return strings.TrimPrefix(address, "127.0.0.1:") }
	cmd.Env = append(os.Environ(), "SHOP_PORT="+port(shop), "MAIL_PORT="+port(mail), "COORDINATOR_PORT="+port(coordinator),
		"PGDATABASE=other", "ASSENT_ENDPOINTS=http://"+porttest.Address(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// Ctrl-C signals the whole group. A test that runs in the background passes on an ignored SIGINT, unless it handles it.
	_, stop := signal.NotifyContext(ctx, os.Interrupt)
	t.Cleanup(stop)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.WaitDelay = time.Minute
	return cmd
}

// start returns what the script prints until the shop is open, and a function that presses Ctrl-C.
func start(t *testing.T, cmd *exec.Cmd) (string, func()) {
	cmd.Stderr = t.Output()
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	interrupt := sync.OnceFunc(func() {
		_ = cmd.Cancel()
		_ = cmd.Wait() // reports the interrupt
	})
	t.Cleanup(interrupt)
	var banner strings.Builder
	for lines := bufio.NewScanner(stdout); !strings.Contains(banner.String(), "Ctrl-C"); {
		if !lines.Scan() {
			t.Fatalf("the shop did not open:\n%s", &banner)
		}
		fmt.Fprintln(&banner, lines.Text())
	}
	return banner.String(), interrupt
}

// post returns the status of an order. It retries when the shop asks for that, as it may on a busy computer.
func post(t *testing.T, address, form string) int {
	for range 5 {
		response, err := http.Post("http://"+address+"/orders", "application/x-www-form-urlencoded", strings.NewReader(form))
		if err != nil {
			t.Error(err)
			return 0
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		t.Logf("%s: %s", form, body)
		if response.StatusCode != http.StatusServiceUnavailable {
			return response.StatusCode
		}
	}
	return http.StatusServiceUnavailable
}

func shell(t *testing.T, command string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "bash", "-c", command).Output()
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return string(out)
}

func awaitOutput(t *testing.T, command, want string) {
	t.Helper()
	testkit.Eventually(t, func() error {
		if got := shell(t, command); got != want {
			return fmt.Errorf("%s printed\n%swant\n%s", command, got, want)
		}
		return nil
	})
}

func readmeBlock(t *testing.T, page, language string) string {
	t.Helper()
	_, rest, found := strings.Cut(read(t, page), "```"+language+"\n")
	if !found {
		t.Fatalf("%s has no %s block", page, language)
	}
	block, _, _ := strings.Cut(rest, "```")
	return block
}

// read returns a file without its tabs.
func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "\t", "")
}
