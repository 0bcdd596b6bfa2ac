// Package yamlfile parses the YAML files that users write: settings, identities and operations. Its errors name
// the line and the cause, never a Go type or a YAML tag.
package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/input"
)

// Parse returns the single document in text, which input.ReadFile or input.Text has decoded. The
// top-level value is its Content[0]. It returns nil if the text has only blank lines and comments.
func Parse(text []byte) (*yaml.Node, error) {
	if err := input.CheckUTF8(text); err != nil {
		return nil, err
	}
	switch docs, err := documents(text); {
	case err != nil:
		return nil, syntaxError(text)
	case len(docs) == 0:
		return nil, nil //nolint:nilnil // an empty file has no document
	case len(docs) > 1:
		return nil, fmt.Errorf("line %d: more than one document: join them, and remove the --- between them", docs[1].Line)
	default:
		if err := NewSource(text).checkTags(docs[0]); err != nil {
			return nil, err
		}
		return docs[0], nil
	}
}

// documents parses the first two documents of text.
func documents(text []byte) (docs []*yaml.Node, err error) {
	for dec := yaml.NewDecoder(bytes.NewReader(text)); len(docs) < 2; {
		doc := new(yaml.Node)
		if err := dec.Decode(doc); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		docs = append(docs, doc)
	}
	return docs, nil
}
