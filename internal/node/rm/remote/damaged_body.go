package remote

import (
	"bytes"
	"regexp"

	"github.com/go-json-experiment/json/jsontext"
)

// objectStart matches the start of a JSON object with a member, together with the bracket of a list that it begins.
var objectStart = regexp.MustCompile(`(\[\s*)?\{\s*"`)

// intactStart returns the first JSON object of a body that is not valid JSON, up to its damage. It returns nil if the body
// is valid or has no such object.
//
//	Notice: line 3 {"code":51}         gives {"code":51}
//	{"data":{"code":51,"score":NaN}}   gives {"data":{"code":51}}
//	{"code":51,"id":1,"id":2}          gives {"code":51,"id":1}
func intactStart(body []byte) []byte {
	if jsontext.Value(withoutMark(body)).IsValid() {
		return nil
	}
	at := objectStart.FindIndex(body)
	if at == nil || body[at[0]] == '[' {
		return nil
	}
	object, end := body[at[0]:], int64(0)
	d := jsontext.NewDecoder(bytes.NewReader(object))
	for end == 0 || d.StackDepth() > 0 {
		if _, err := d.ReadToken(); err != nil {
			break
		}
		if kind, tokens := d.StackIndex(d.StackDepth()); kind != '{' || tokens%2 == 0 { // not between a name and its value
			end = d.InputOffset()
		}
	}
	start := bytes.Clone(object[:end])
	for depth := d.StackDepth(); depth > 0; depth-- {
		closing := byte(']')
		if kind, _ := d.StackIndex(depth); kind == '{' {
			closing = '}'
		}
		start = append(start, closing)
	}
	return start
}
