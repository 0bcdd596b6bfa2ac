package yamlfile

import (
	"testing"

	"go.yaml.in/yaml/v4"
)

func FuzzChanges(f *testing.F) {
	for _, seed := range []string{
		"a: b\n  c # d\n", "a: &x !!str >- # c\n  b\n  c\n\n   d\n  e\n", "é: 'it''s\r\n  b'\r\n", "a: \"b\\_ \n \\ c\\\n  d\\x41\"\n",
		"a: &a {<<: *a, b: [*a]}\n", "a: [b{c}]\n",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		doc, _ := Parse([]byte(text))
		if doc == nil {
			return
		}
		_, _ = JSON(doc.Content[0]) // it must end
		source := NewSource([]byte(text))
		for nodes := []*yaml.Node{doc}; len(nodes) > 0; nodes = append(nodes[1:], nodes[0].Content...) {
			for _, c := range source.Changes(nodes[0]) {
				if c.Line < nodes[0].Line || c.Offset > len(nodes[0].Value) || c.Kind == Escape && len(c.Text) < 2 {
					t.Errorf("%+v is not within %q in line %d", c, nodes[0].Value, nodes[0].Line)
				}
			}
		}
	})
}
