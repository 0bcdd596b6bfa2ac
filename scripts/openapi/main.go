// Command openapi adjusts the document that protoc-gen-openapiv3 generates from the proto file to match
// the REST API. The API differs from the canonical JSON mapping in three ways: payloads and results are
// arbitrary JSON, enum values are lower case without their prefix, and small 64-bit counters are numbers.
// It also adds what client generators need: which lists may be null, the bearer token and the default address.
//
//	openapi generated.json published.json
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
)

func main() {
	if len(os.Args) != 3 {
		fail(fmt.Errorf("want two file names, have %d", len(os.Args)-1))
	}
	raw, err := os.ReadFile(os.Args[1])
	if err != nil {
		fail(err)
	}
	doc := map[string]any{}
	if err := json.Unmarshal(raw, &doc); err != nil {
		fail(err)
	}
	anyJSON, enums := rewrite(doc)
	if anyJSON == 0 || enums == 0 {
		fail(fmt.Errorf("found %d byte fields and %d enums to rewrite in %s: has the generator changed?", anyJSON, enums, os.Args[1]))
	}
	for _, change := range typeChanges {
		if err := change.apply(doc); err != nil {
			fail(err)
		}
	}
	components, err := object(doc, "components")
	if err != nil {
		fail(err)
	}
	components["securitySchemes"] = map[string]any{"bearer": map[string]any{
		"type":        "http",
		"scheme":      "bearer",
		"description": "An API token or a JWT. Required if the cluster has identities, unless the client has a certificate.",
	}}
	doc["security"] = []map[string][]string{{"bearer": {}}, {}} // the empty requirement makes the token optional
	doc["servers"] = []map[string]string{{"url": "http://127.0.0.1:7070", "description": "The default address of a node."}}
	doc["info"] = map[string]any{
		"title":       "Assent",
		"version":     "v1",
		"description": "Atomic transactions over registered services. Limits, reasons and examples: docs/reference/api.md.",
		"license":     map[string]any{"name": "Apache-2.0", "identifier": "Apache-2.0"},
	}
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(doc); err != nil {
		fail(err)
	}
	if err := os.WriteFile(os.Args[2], out.Bytes(), 0o644); err != nil {
		fail(err)
	}
}

// typeChange replaces the type of one field.
type typeChange struct {
	schema []string // the path from the document's root to the schema that has the field
	field  string
	from   string
	to     any
}

var nullableArray = []string{"array", "null"}

var typeChanges = []typeChange{
	// The canonical mapping makes every 64-bit number a string.
	{namedSchema("Cluster"), "incarnation", "string", "integer"},
	{namedSchema("ShardPlacement"), "term", "string", "integer"},

	// In these fields, an empty list differs from an absent one: "after":[] runs a saga's step without waiting for the
	// previous step. Generated Java clients send an empty list for an unset field, unless the field may be null.
	{namedSchema("Operation"), "after", "array", nullableArray},
	{namedSchema("StepOperation"), "after", "array", nullableArray},
	{requestSchema("put", "/v1/services/{name}"), "capabilities", "array", nullableArray},
}

func namedSchema(message string) []string {
	return []string{"components", "schemas", "assent.v1." + message}
}

func requestSchema(method, route string) []string {
	return []string{"paths", route, method, "requestBody", "content", "application/json", "schema"}
}

// apply fails if the field is missing or has an unexpected type, so that a new generator cannot silently undo the change.
func (c typeChange) apply(doc map[string]any) error {
	path := slices.Concat(c.schema, []string{"properties", c.field})
	field, err := object(doc, path...)
	if err != nil {
		return err
	}
	if field["type"] != c.from {
		return fmt.Errorf("%q has the type %v, want %s", path, field["type"], c.from)
	}
	field["type"] = c.to
	return nil
}

// object returns the JSON object at a path of member names.
func object(doc map[string]any, path ...string) (map[string]any, error) {
	for i, name := range path {
		next, ok := doc[name].(map[string]any)
		if !ok {
			return nil, fmt.Errorf("the document has no object at %q", path[:i+1])
		}
		doc = next
	}
	return doc, nil
}

// rewrite converts bytes fields to arbitrary JSON and enums to their REST names, recursively. It returns
// how many of each it changed.
func rewrite(node any) (anyJSON, enums int) {
	switch v := node.(type) {
	case map[string]any:
		if v["type"] == "string" && v["format"] == "byte" {
			delete(v, "type")
			delete(v, "format")
			anyJSON++
		}
		if values, ok := v["enum"].([]any); ok {
			v["enum"] = restNames(values)
			enums++
		}
		for _, child := range v {
			a, e := rewrite(child)
			anyJSON, enums = anyJSON+a, enums+e
		}
	case []any:
		for _, child := range v {
			a, e := rewrite(child)
			anyJSON, enums = anyJSON+a, enums+e
		}
	}
	return anyJSON, enums
}

// restNames converts enum values to their REST names. It drops the zero value, which REST represents by
// omitting the field.
func restNames(values []any) []any {
	prefix, ok := strings.CutSuffix(fmt.Sprint(values[0]), "UNSPECIFIED")
	if !ok {
		fail(fmt.Errorf("enum %v does not begin with its UNSPECIFIED value", values))
	}
	var names []any
	for _, value := range values[1:] {
		names = append(names, strings.ToLower(strings.TrimPrefix(fmt.Sprint(value), prefix)))
	}
	return names
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, "openapi:", err)
	os.Exit(1)
}
