package remote

import (
	"bytes"
	"encoding/json/jsontext"
	"regexp"
	"slices"
)

// objectStart matches a JSON object with a member, at the start of the body or of a line. Elsewhere in a line, it is
// more likely a quotation, as in an XML response that echoes the request.
var objectStart = regexp.MustCompile(`(?:\A|\n)[\s\x{feff}]*(\{)\s*"`)

// nextRecord matches the boundary between two JSON lines. Within one object, a comma would separate them.
var nextRecord = regexp.MustCompile(`\}\s*\n\{\s*"`)

// intactStart returns the JSON object of a body that is not valid JSON, up to its damage. It returns nil if the body
// is valid or has another format.
//
//	Notice: line 3\n{"code":51}        gives {"code":51}
//	{"data":{"code":51,"score":NaN}}   gives {"data":{"code":51}}
//	{"error":"C:\data"}                gives {"error":"?"}
func intactStart(body []byte) []byte {
	body = withoutMark(body)
	if jsontext.Value(body).IsValid() {
		return nil
	}
	at := objectStart.FindSubmatchIndex(body)
	if at == nil {
		return nil
	}
	before, object := bytes.TrimSpace(body[:at[2]]), body[at[2]:]
	if endsInsideList(before) {
		return nil
	}
	start, complete := upToDamage(object)
	if !complete {
		if nextRecord.Match(object) {
			return nil
		}
		return start
	}
	// Several objects are a stream, and one with text on both sides is part of a document.
	if after := bytes.TrimSpace(object[len(start):]); len(after) > 0 && (len(before) > 0 || after[0] == '{') {
		return nil
	}
	return start
}

// endsInsideList reports whether a value that follows text is an element of a list, or a member of such an element.
func endsInsideList(text []byte) bool {
	endsWith := func(suffix string) bool { return bytes.HasSuffix(text, []byte(suffix)) }
	return bytes.Contains(text, []byte("[")) && slices.ContainsFunc([]string{"[", ",", `":`}, endsWith)
}

// upToDamage returns the valid part of the object at the start of text, closed where necessary. A damaged string or
// first element gets a placeholder, because an error with damaged content is still an error.
func upToDamage(text []byte) (object []byte, complete bool) {
	d := jsontext.NewDecoder(bytes.NewReader(text))
	var end int64 // of the last token that is not a name
	for _, err := d.ReadToken(); err == nil; _, err = d.ReadToken() {
		if d.StackDepth() == 0 {
			return text[:d.InputOffset()], true
		}
		if kind, tokens := d.StackIndex(d.StackDepth()); kind != '{' || tokens%2 == 0 {
			end = d.InputOffset()
		}
	}
	object = bytes.Clone(text[:end])
	if name := d.InputOffset(); name > end && bytes.HasPrefix(bytes.TrimLeft(text[name:], ": \t\r\n"), []byte(`"`)) {
		object = slices.Concat(text[:name], []byte(`:"?"`))
	}
	switch object[len(object)-1] {
	case '[':
		object = append(object, `"?"`...)
	case '{':
		object = append(object, `"?":"?"`...)
	}
	for depth := d.StackDepth(); depth > 0; depth-- {
		closing := byte(']')
		if kind, _ := d.StackIndex(depth); kind == '{' {
			closing = '}'
		}
		object = append(object, closing)
	}
	return object, false
}
