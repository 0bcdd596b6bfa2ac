package reason

import (
	"bytes"
	"cmp"
	"flag"
	"go/format"
	"os"
	"slices"
	"strings"
	"testing"
	"text/template"

	"go.yaml.in/yaml/v4"
)

var update = flag.Bool("update", false, "rewrite the files that are generated from reasons.yaml")

// entry is one reason. reasons.yaml explains its fields.
type entry struct {
	Code, Name, Summary, Doc, GRPC, Retry string
	HTTP                                  int
	Final, Client                         bool
}

// table is the content of reasons.yaml, and the lists that the templates need.
type table struct {
	Groups []struct {
		Group   string
		Reasons []*entry
	} `yaml:"rejections"`
	Aborts []*entry

	Rejections  []*entry `yaml:"-"`
	Final       []*entry `yaml:"-"`
	Unavailable []*entry `yaml:"-"`
	OnlyAborts  []*entry `yaml:"-"`
}

// camel converts a code such as INVALID_ID to a Go name such as InvalidID.
func camel(code string) string {
	words := strings.Split(code, "_")
	for i, w := range words {
		if !slices.Contains([]string{"ID", "JSON", "URL"}, w) {
			words[i] = w[:1] + strings.ToLower(w[1:])
		}
	}
	return strings.Join(words, "")
}

func readTable(t *testing.T) *table {
	t.Helper()
	content, err := os.ReadFile("reasons.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var all table
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	decoder.KnownFields(true)
	if err := decoder.Decode(&all); err != nil {
		t.Fatal(err)
	}
	for _, g := range all.Groups {
		all.Rejections = append(all.Rejections, g.Reasons...)
	}
	for _, e := range all.Rejections {
		if e.HTTP < 400 || e.HTTP > 599 || e.GRPC == "" || e.GRPC == "ABORTED" {
			t.Fatalf("%s cannot have the statuses %d and %q", e.Code, e.HTTP, e.GRPC)
		}
		if e.Final {
			all.Final = append(all.Final, e)
		}
		if e.HTTP == 503 || e.Code == "OVERLOADED" { // clients also accept OVERLOADED with a 503
			all.Unavailable = append(all.Unavailable, e)
		}
	}
	for _, e := range all.Aborts {
		if i := slices.IndexFunc(all.Rejections, func(r *entry) bool { return r.Code == e.Code }); i >= 0 {
			e.Summary = all.Rejections[i].Summary
		} else {
			all.OnlyAborts = append(all.OnlyAborts, e)
		}
	}
	for _, e := range slices.Concat(all.Rejections, all.Aborts) {
		if e.Code == "" || e.Summary == "" || e.Doc == "" {
			t.Fatalf("a reason needs a code, a summary and a doc: %+v", e)
		}
		e.Name = cmp.Or(e.Name, camel(e.Code))
	}
	return &all
}

// generatedFrom precedes the generated part of a page. What comes before it is written manually.
const generatedFrom = "<!-- The rest of this page is generated from internal/protocol/reason/reasons.yaml. -->\n"

// TestGeneratedFilesAreUpToDate fails if a file differs from what reasons.yaml generates. With -update it rewrites the files.
func TestGeneratedFilesAreUpToDate(t *testing.T) {
	all := readTable(t)
	templates := template.Must(template.New("").Funcs(template.FuncMap{"camel": camel}).ParseFiles("testdata/generated.tmpl"))
	for _, name := range []string{
		"internal/protocol/reason/codes.go", "api/assent/v1/reasons.go", "internal/node/server/wire_codes.go", "discovery/reasons.go", "docs/reference/errors.md",
	} {
		file := "../../../" + name
		old, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		if err := templates.ExecuteTemplate(&out, name, all); err != nil {
			t.Fatal(err)
		}
		var want []byte
		if strings.HasSuffix(name, ".go") {
			if want, err = format.Source(out.Bytes()); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		} else {
			intro, _, found := strings.Cut(string(old), generatedFrom)
			if !found {
				t.Fatalf("%s lacks the line %s", name, generatedFrom)
			}
			want = []byte(intro + generatedFrom + out.String())
		}
		switch {
		case bytes.Equal(old, want):
		case !*update:
			t.Errorf("%s is out of date: run scripts/go.sh test ./internal/protocol/reason -update", name)
		default:
			if err := os.WriteFile(file, want, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}
