package arch

import (
	"bytes"
	"fmt"
	"go/token"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"unicode"

	"github.com/assent-tx/assent/internal/node/findings"
)

// TestLinksInDocsResolve checks the links of all Markdown pages, the source files that they name, and the references to
// pages in all other text files.
func TestLinksInDocsResolve(t *testing.T) {
	repo := readRepository(t, os.DirFS(*root))
	if len(repo.anchors) < 20 {
		t.Fatalf("only %d pages below %s: not the module's root?", len(repo.anchors), *root)
	}
	delete(repo.texts, "internal/test/arch/links_test.go")       // its fixture is broken on purpose
	delete(repo.texts, "internal/test/arch/error_index_test.go") // its fixture has pages of its own
	delete(repo.texts, "internal/protocol/reason/reasons.yaml")  // its links are checked in the page that it generates
	t.Run("pages", func(t *testing.T) { report(t, repo.brokenLinks()) })
	t.Run("sources", func(t *testing.T) { report(t, repo.brokenReferences()) })
	t.Run("files", func(t *testing.T) { report(t, repo.missingFiles()) })
	// The links of findings are computed, so no source file contains them in full.
	t.Run("findings", func(t *testing.T) {
		links := []string{findings.Incomplete.Runbook()}
		for _, kind := range findings.Kinds() {
			links = append(links, kind.Runbook())
		}
		for _, link := range links {
			if !repositoryURL.MatchString(link) {
				t.Errorf("%s is not in this repository", link)
			} else if problem := repo.checkLink(".", link); problem != "" {
				t.Errorf("%s: %s", link, problem)
			}
		}
	})
}

// TestReleasedLinksResolve checks the links that scripts/record-links.sh has found in the previous release. That release is
// still installed, and its alerts and errors send people to today's pages.
func TestReleasedLinksResolve(t *testing.T) {
	var links []string
	for _, list := range []string{"testdata/released-links.txt", "testdata/released-links-by-hand.txt"} {
		recorded, err := os.ReadFile(list)
		if err != nil {
			t.Fatal(err)
		}
		links = append(links, strings.Fields(string(recorded))...)
	}
	if len(links) == 0 {
		t.Fatal("no links are recorded")
	}
	repo := readRepository(t, os.DirFS(*root))
	for _, link := range links {
		if problem := repo.checkLink(".", link); problem != "" {
			t.Errorf("a release links to %s: %s. Leave a page or a heading there that leads to the new place", link, problem)
		}
	}
}

func TestLinksFindsBrokenOnes(t *testing.T) {
	const blob = "https://" + Module + "/blob/main/"
	fixture := fstest.MapFS{}
	for name, lines := range map[string][]string{
		"docs/guides/a.md": {
			"# The `wait_for` field: [why](#twice)?",
			"## Twice",
			"## Twice",
			"```sh",
			"# Comment",
			"[in a fence](gone.md)",
			"```",
			`<a id="custom"></a>`,
		},
		"README.md": {
			"[a](docs/guides/a.md#the-wait_for-field-why) [b](docs/guides/a.md#twice-1) [c](docs/guides/a.md#custom)",
			"[dir](docs/) [other](https://example.com/docs/gone.md) `[code](gone.md)` [root](/Makefile)",
			"[file](docs/gone.md)",
			"[anchor](docs/guides/a.md#comment)",
			"[case](docs/guides/A.md)",
			"[two",
			"lines](#gone)",
			`![image](gone.png "title")`,
			"[label]: docs/guides/a.md#twice-2",
			"[url](" + blob + "docs/gone.md)",
			`<img src="gone.png">`,
		},
		"Makefile": {"# docs/guides/a.md#twice, a.md, https://example.com/docs/gone.md", "# docs/a.md."},
		"cmd/main.go": {
			`"` + blob + `docs/guides/a.md#twice" "../README.md" "guides/a.md#custom"`,
			`"` + blob + `docs/guides/a.md#gone"`,
			"// GONE.md",
		},
		"cmd/testdata/ignored.md": {"[file](gone.md)"},
	} {
		fixture[name] = &fstest.MapFile{Data: []byte(strings.Join(lines, "\n"))}
	}
	repo := readRepository(t, fixture)
	var got []string
	for _, f := range append(repo.brokenLinks(), repo.brokenReferences()...) {
		got = append(got, fmt.Sprintf("%s:%d", f.Pos.Filename, f.Pos.Line))
	}
	want := []string{
		"README.md:3", "README.md:4", "README.md:5", "README.md:7", "README.md:8", "README.md:9", "README.md:10", "README.md:11",
		"Makefile:2", "cmd/main.go:2", "cmd/main.go:3",
	}
	if !slices.Equal(got, want) {
		t.Errorf("broken links at\n%q, want\n%q", got, want)
	}
}

var (
	repositoryURL = regexp.MustCompile(`^https://` + regexp.QuoteMeta(Module) + `/(?:blob|tree|raw)/main/`)
	externalURL   = regexp.MustCompile(`^[a-z][a-z0-9+.-]*:`)

	codeFence    = regexp.MustCompile("^[ \t>]*(```+|~~~+)(.*)")
	codeSpan     = regexp.MustCompile("``.+?``|`[^`]+`")
	heading      = regexp.MustCompile(`^ {0,3}#{1,6}[ \t]+(.*?)(?:[ \t]+#+)?[ \t]*$`)
	headingLink  = regexp.MustCompile(`\]\([^)]*\)`)
	customAnchor = regexp.MustCompile(`<a (?:id|name)="([^"]+)"`)

	// linkTarget matches an inline link, a link definition or an HTML attribute, each with one group for the target.
	linkTarget = regexp.MustCompile(`\]\(<?([^)\s>]+)|^ {0,3}\[[^\]^]+\]:\s+(\S+)|<(?:a|img) [^>]*(?:href|src)="([^"]+)"`)

	// pageReference matches the path or URL of a Markdown page in any text.
	pageReference = regexp.MustCompile(`(?:https?://)?[\w./-]*\w\.md\b(?:#[\w-]+)?`)
)

// repository holds what links can point to. All paths are relative to its root, with slashes.
type repository struct {
	exists  map[string]bool     // files and directories; case-sensitive on every file system, as on GitHub
	texts   map[string]string   // the text files whose links are checked
	anchors map[string][]string // of each Markdown page
}

func readRepository(t *testing.T, files fs.FS) *repository {
	t.Helper()
	r := &repository{exists: map[string]bool{}, texts: map[string]string{}, anchors: map[string][]string{}}
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (buildOutput.MatchString(entry.Name()) || slices.Contains([]string{".git", ".cache", "bin"}, name)) {
			return fs.SkipDir
		}
		r.exists[name] = true
		// Test data includes recordings of earlier releases, which name the pages of their time.
		if !entry.Type().IsRegular() || slices.Contains(strings.Split(name, "/"), "testdata") {
			return nil
		}
		data, err := fs.ReadFile(files, name)
		if err != nil || bytes.IndexByte(data, 0) >= 0 {
			return err
		}
		r.texts[name] = string(data)
		if path.Ext(name) == ".md" {
			r.anchors[name] = pageAnchors(string(data))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// proseLines returns the lines of a page, with those of fenced code blocks left empty.
func proseLines(page string) []string {
	lines := strings.Split(page, "\n")
	open := ""
	for i, line := range lines {
		fence := codeFence.FindStringSubmatch(line)
		switch {
		case open == "" && fence == nil:
			continue
		case open == "":
			open = fence[1]
		case fence != nil && strings.HasPrefix(fence[1], open) && strings.TrimSpace(fence[2]) == "":
			open = ""
		}
		lines[i] = ""
	}
	return lines
}

// pageAnchors follows GitHub's rules: a heading is lowercased, loses all punctuation except hyphens and underscores,
// and gets a hyphen for each space. Repeated headings get the suffixes -1, -2 and so on.
func pageAnchors(page string) (anchors []string) {
	for _, line := range proseLines(page) {
		for _, m := range customAnchor.FindAllStringSubmatch(line, -1) {
			anchors = append(anchors, m[1])
		}
		m := heading.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		slug := strings.Map(func(c rune) rune {
			switch {
			case c == ' ':
				return '-'
			case c == '-', c == '_', unicode.IsLetter(c), unicode.IsDigit(c), unicode.IsMark(c):
				return unicode.ToLower(c)
			}
			return -1
		}, headingLink.ReplaceAllString(m[1], ""))
		anchor := slug
		for n := 1; slices.Contains(anchors, anchor); n++ {
			anchor = fmt.Sprintf("%s-%d", slug, n)
		}
		anchors = append(anchors, anchor)
	}
	return anchors
}

// checkLink returns what is wrong with a link in the file from, or "". Links to other sites are not checked.
func (r *repository) checkLink(from, link string) string {
	link = repositoryURL.ReplaceAllString(link, "/")
	if externalURL.MatchString(link) {
		return ""
	}
	u, err := url.Parse(link)
	if err != nil {
		return err.Error()
	}
	target := path.Join(path.Dir(from), u.Path)
	switch {
	case u.Path == "":
		target = from
	case path.IsAbs(u.Path):
		target = path.Join(".", u.Path)
	}
	anchors, isPage := r.anchors[target]
	switch {
	case !r.exists[target]:
		return "no such file"
	case isPage && u.Fragment != "" && !slices.Contains(anchors, u.Fragment):
		return "no such anchor in " + target
	}
	return ""
}

// checkReference is checkLink for a page that a source file names. The path may be relative to the file, to the
// root or to docs/, and a bare file name may mean any page of that name.
func (r *repository) checkReference(from, reference string) string {
	candidates := []string{reference}
	if !externalURL.MatchString(reference) {
		candidates = append(candidates, path.Join("/", reference), path.Join("/docs", reference))
		name, anchor, _ := strings.Cut(reference, "#")
		for _, page := range slices.Sorted(maps.Keys(r.anchors)) {
			if path.Base(page) == name {
				candidates = append(candidates, "/"+page+"#"+anchor)
			}
		}
	}
	var problems []string
	for _, link := range candidates {
		problems = append(problems, r.checkLink(from, link))
	}
	return slices.Min(problems) // "" if any candidate is valid; a missing anchor sorts before a missing file
}

func (r *repository) brokenLinks() (found []Finding) {
	for _, name := range slices.Sorted(maps.Keys(r.anchors)) {
		for i, line := range proseLines(r.texts[name]) {
			for _, m := range linkTarget.FindAllStringSubmatch(codeSpan.ReplaceAllString(line, "code"), -1) {
				link := strings.Join(m[1:], "")
				if problem := r.checkLink(name, link); problem != "" {
					found = append(found, Finding{Pos: token.Position{Filename: name, Line: i + 1}, Text: link + ": " + problem})
				}
			}
		}
	}
	return found
}

func (r *repository) brokenReferences() (found []Finding) {
	for _, name := range slices.Sorted(maps.Keys(r.texts)) {
		if path.Ext(name) == ".md" {
			continue
		}
		for i, line := range strings.Split(r.texts[name], "\n") {
			if !strings.Contains(line, ".md") {
				continue
			}
			for _, reference := range pageReference.FindAllString(line, -1) {
				if problem := r.checkReference(name, reference); problem != "" {
					found = append(found, Finding{Pos: token.Position{Filename: name, Line: i + 1}, Text: reference + ": " + problem})
				}
			}
		}
	}
	return found
}

// buildOutput matches the directories that package managers and compilers fill.
var buildOutput = regexp.MustCompile(`^(node_modules|\.venv|\.m2|target|dist|__pycache__|\.\w+_cache)$`)
