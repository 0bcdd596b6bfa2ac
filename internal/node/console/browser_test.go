//go:build integration

package console_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var pictures = flag.String("pictures", "", "directory that gets screenshots of each page that is inspected")

// patience is the timeout for steps that finish quickly on an idle machine.
const patience = time.Minute

//tiers:matrix
func TestMain(m *testing.M) { goleak.VerifyTestMain(withBrowser{m}) }

type withBrowser struct{ *testing.M }

func (m withBrowser) Run() int {
	defer func() { closeBrowser() }()
	return m.M.Run()
}

var closeBrowser = func() {}

// headlessShell is Debian's Chromium without a user interface. With it, the tests take less than half the CPU time.
const headlessShell = "/usr/lib/chromium/chromium-headless-shell"

// browser starts the Chromium that all tests share: $CHROMIUM, or else headlessShell, or else the one on the PATH.
var browser = sync.OnceValues(func() (context.Context, error) {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), // it reaches nothing but the tests
		chromedp.Flag("no-sandbox", os.Geteuid() == 0),                             // as root it does not start otherwise
		chromedp.WSURLReadTimeout(patience),
	)
	if path := os.Getenv("CHROMIUM"); path != "" {
		options = append(options, chromedp.ExecPath(path))
	} else if _, err := os.Stat(headlessShell); err == nil {
		options = append(options, chromedp.ExecPath(headlessShell))
	}
	ctx, release := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, stop := chromedp.NewContext(ctx)
	closeBrowser = func() { _ = chromedp.Cancel(ctx); stop(); release() }
	return ctx, chromedp.Do(ctx)
})

// installModules installs what testdata/package-lock.json pins, unless that has been done since it changed.
var installModules = sync.OnceValue(func() error {
	file, err := os.Open("testdata/package-lock.json")
	if err != nil {
		return err
	}
	defer file.Close()
	// `make stress` runs several test processes at once, and each installation would delete the others' files.
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	pinned, err := file.Stat()
	if err != nil {
		return err
	}
	if done, err := os.Stat("testdata/node_modules/.package-lock.json"); err == nil && !done.ModTime().Before(pinned.ModTime()) {
		return nil
	}
	npm := exec.Command("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
	npm.Dir = "testdata"
	if out, err := npm.CombinedOutput(); err != nil {
		return fmt.Errorf("npm ci (`make deps` installs npm): %w\n%s", err, out)
	}
	return nil
})

// nodeModule returns the path of a file below node_modules.
func nodeModule(t *testing.T, file string) string {
	t.Helper()
	testkit.NoError(t, installModules())
	return filepath.Join("testdata", "node_modules", file)
}

// tab is a browser tab with its own cookies. Any console error fails the test, including
// content security policy violations and failed loads.
type tab struct {
	t   *testing.T
	ctx context.Context //nolint:containedctx // it is how chromedp names a tab

	mu        sync.Mutex
	tolerated []string
}

func newTab(t *testing.T) *tab {
	t.Helper()
	ctx, err := browser()
	if err != nil {
		t.Fatalf("Chromium does not start (`make deps` installs it; $CHROMIUM names another): %v", err)
	}
	ctx, stop := chromedp.NewContext(ctx, chromedp.WithNewBrowserContext())
	b := &tab{t: t, ctx: ctx}
	messages := chromedp.Console(ctx)
	var listening sync.WaitGroup
	listening.Go(func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			if (m.Type == chromedp.ConsoleError || m.IsException() || m.Source == "security") && !b.tolerates(m.Text) {
				t.Errorf("the browser's console: %v (%s)", m, m.URL)
			}
		}
	})
	t.Cleanup(func() { stop(); listening.Wait() })
	_, err = chromedp.Call(ctx, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	testkit.NoError(t, err)
	b.screen(desktop, "light")
	return b
}

// tolerate expects errors with one of these texts, such as "status of 404".
func (b *tab) tolerate(texts ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tolerated = append(b.tolerated, texts...)
}

func (b *tab) tolerates(message string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, text := range b.tolerated {
		if strings.Contains(message, text) {
			return true
		}
	}
	return false
}

func run[T any](b *tab, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	testkit.NoError(b.t, err)
	return result
}

// eval returns the value of a JavaScript expression, or of its promise.
func eval[T any](b *tab, format string, args ...any) T {
	b.t.Helper()
	return run(b, chromedp.Evaluate[T](fmt.Sprintf(format, args...), chromedp.EvalAwaitPromise))
}

// open loads a page and returns its status.
func (b *tab) open(url string) int {
	b.t.Helper()
	return int(run(b, chromedp.NavigateResponse(url)).Status)
}

// await waits until a JavaScript expression holds, on this page or on one that follows.
func (b *tab) await(format string, args ...any) {
	b.t.Helper()
	condition := fmt.Sprintf(format, args...)
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	for {
		holds, err := chromedp.Run(ctx, chromedp.Evaluate[bool](`document.readyState == "complete" && !!(`+condition+`)`))
		if holds {
			return
		}
		select {
		case <-ctx.Done():
			b.t.Fatalf("never true: %s (%v). The page:\n%s", condition, err, b.text("body"))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// text returns the visible text of the matching elements, with whitespace collapsed.
func (b *tab) text(selector string) string {
	b.t.Helper()
	return eval[string](b, `[...document.querySelectorAll(%q)].map(e => e.innerText ?? e.textContent).join(" ").replace(/\s+/g, " ").trim()`, selector)
}

// see waits until the page shows each of the texts.
func (b *tab) see(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.await(`document.body.innerText.replace(/\s+/g, " ").includes(%q)`, text)
	}
}

// click points the mouse at the first link, button, label or summary that shows the text, and clicks.
func (b *tab) click(text string) {
	b.t.Helper()
	find := fmt.Sprintf(`[...(document.querySelector("dialog[open]") ?? document).querySelectorAll("a, button, label, summary")]
		.find(e => e.checkVisibility() && e.textContent.replace(/\s+/g, " ").includes(%q))`, text)
	b.await("%s", find)
	at := eval[[2]float64](b, `(e => { e.scrollIntoView({block: "center"}); const r = e.getClientRects()[0]; return [r.x + r.width/2, r.y + r.height/2] })(%s)`, find)
	run(b, chromedp.MouseClickXY(at[0], at[1]))
}

// press types where the focus is: "\t" is Tab, "\r" Enter.
func (b *tab) press(keys string) {
	b.t.Helper()
	run(b, chromedp.KeyEvent(keys))
}

// fill sets the value of the field with a name.
func (b *tab) fill(name, value string) {
	b.t.Helper()
	b.await(`(e => e && (e.focus(), e.value = %[2]q, e.value == %[2]q))(document.getElementsByName(%[1]q)[0])`, name, value)
}

// withoutScript disables JavaScript on subsequent pages, which inspect then cannot check.
func (b *tab) withoutScript() {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	testkit.NoError(b.t, err)
}

// Widths of screens.
const (
	desktop = 1280
	tablet  = 980
	phone   = 360
)

func (b *tab) screen(width int64, scheme string) {
	b.t.Helper()
	run(b, chromedp.EmulateViewport(width, 800))
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: scheme},
		{Name: "prefers-reduced-motion", Value: "reduce"}, // or contrast is measured halfway between the schemes
	}})
	testkit.NoError(b.t, err)
}

// inspect checks what holds for every page: axe finds nothing on a light desktop and a dark
// phone, no screen scrolls sideways, breaks a flag or hides the user, and hostile has not become markup.
// Axe is slow, so the pages share those two screens between them, unless the whole matrix or the pictures are wanted.
func (b *tab) inspect(name string) {
	b.t.Helper()
	axe, err := os.ReadFile(nodeModule(b.t, "axe-core/axe.min.js"))
	testkit.NoError(b.t, err)
	eval[bool](b, "%s;true", axe)
	if eval[bool](b, `!!document.querySelector("[data-hostile]")`) {
		b.t.Errorf("%s: a text has become markup", name)
	}
	for _, s := range []struct {
		width  int64
		scheme string
	}{{phone, "dark"}, {tablet, "dark"}, {desktop, "light"}} {
		b.screen(s.width, s.scheme)
		view := fmt.Sprintf("%s-%d", name, s.width)
		if more := eval[int](b, `document.documentElement.scrollWidth - document.documentElement.clientWidth`); more > 0 {
			b.t.Errorf("%s scrolls sideways by %d px", view, more)
		}
		if broken := eval[string](b, `[...document.querySelectorAll(".ways .said")].filter(e => e.checkVisibility()).flatMap(e => {
			const texts = document.createTreeWalker(e, NodeFilter.SHOW_TEXT), broken = [];
			while (texts.nextNode()) for (const flag of texts.currentNode.data.matchAll(/--[a-z-]+/g)) {
				const range = new Range();
				range.setStart(texts.currentNode, flag.index);
				range.setEnd(texts.currentNode, flag.index + flag[0].length);
				if (range.getClientRects().length > 1) broken.push(flag[0]);
			}
			return broken;
		}).join()`); broken != "" {
			b.t.Errorf("%s breaks a line inside %s", view, broken)
		}
		if eval[bool](b, `!!document.querySelector("[action$=logout]") && !!document.querySelector(".nav") && !document.querySelector("b.who")?.checkVisibility()`) {
			b.t.Errorf("%s hides who is logged in", view)
		}
		if s.width == tablet || *pictures == "" && !slices.Contains(testkit.Sample[int64](len(name), phone, desktop), s.width) {
			continue
		}
		for _, fault := range eval[[]string](b, `axe.run({preload: false, resultTypes: ["violations"]}).then(r =>
			r.violations.map(v => v.id + ": " + v.nodes[0].html + "\n" + v.nodes[0].failureSummary))`) {
			b.t.Errorf("%s: %s", view, fault)
		}
		if *pictures != "" {
			testkit.NoError(b.t, os.MkdirAll(*pictures, 0o755))
			testkit.NoError(b.t, os.WriteFile(filepath.Join(*pictures, view+".png"), run(b, chromedp.FullScreenshot(100)), 0o644))
		}
	}
}
