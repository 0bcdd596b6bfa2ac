package rest

import (
	"encoding/json/v2"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// openAPIDocument holds the parts of api/openapi.json that describe requests.
type openAPIDocument struct {
	Paths map[string]map[string]struct {
		OperationID string `json:"operationId"`
		RequestBody struct {
			Content map[string]struct {
				Schema openAPISchema `json:"schema"`
			} `json:"content"`
		} `json:"requestBody"`
	} `json:"paths"`
	Components struct {
		Schemas         map[string]openAPISchema `json:"schemas"`
		SecuritySchemes map[string]struct {
			Scheme string `json:"scheme"`
		} `json:"securitySchemes"`
	} `json:"components"`
	Security []map[string][]string `json:"security"`
}

type openAPISchema struct {
	Ref        string                   `json:"$ref"`
	Type       any                      `json:"type"` // a name, or a list of names
	Default    any                      `json:"default"`
	Properties map[string]openAPISchema `json:"properties"`
	Items      *openAPISchema           `json:"items"`
	Values     any                      `json:"additionalProperties"` // a schema, or a boolean
}

func readOpenAPI(t *testing.T) (doc openAPIDocument) {
	t.Helper()
	testkit.NoError(t, json.Unmarshal(testkit.Value(os.ReadFile("../../../../api/openapi.json"))(t), &doc))
	return doc
}

// bodiesWithCollections are the request bodies that contain a list or a map, by operation id.
var bodiesWithCollections = map[string]any{
	"TransactionService_SubmitTransaction": SubmitBody{},
	"TransactionService_BeginTransaction":  BeginBody{},
	"TransactionService_EnlistOperations":  EnlistBody{},
	"TransactionService_AcquireLocks":      LocksBody{},
	"TransactionService_FinishOrphans":     FinishOrphansBody{},
	"RegistryService_PutService":           PutServiceBody{},
}

// A generated client may send an empty list or map for an unset field, unless the schema allows null. That is harmless
// except where empty differs from absent, which the bodies in this package express with omitzero instead of omitempty.
func TestOpenAPIAllowsNullWhereEmptyDiffersFromAbsent(t *testing.T) {
	doc := readOpenAPI(t)
	for _, methods := range doc.Paths {
		for _, operation := range methods {
			schema := operation.RequestBody.Content["application/json"].Schema
			if body, listed := bodiesWithCollections[operation.OperationID]; listed {
				doc.checkFields(t, operation.OperationID, reflect.TypeOf(body), schema)
				continue
			}
			for name, field := range schema.Properties {
				if field = doc.resolve(field); field.Items != nil || field.Type == "object" {
					t.Errorf("%s has the field %s: add its body to bodiesWithCollections", operation.OperationID, name)
				}
			}
		}
	}
}

func (d *openAPIDocument) resolve(s openAPISchema) openAPISchema {
	if name, ok := strings.CutPrefix(s.Ref, "#/components/schemas/"); ok {
		return d.Components.Schemas[name]
	}
	return s
}

// checkFields compares a Go type with its schema, recursively.
func (d *openAPIDocument) checkFields(t *testing.T, at string, goType reflect.Type, schema openAPISchema) {
	t.Helper()
	schema = d.resolve(schema)
	switch goType.Kind() {
	case reflect.Pointer:
		d.checkFields(t, at, goType.Elem(), schema)
	case reflect.Slice:
		if schema.Items != nil {
			d.checkFields(t, at, goType.Elem(), *schema.Items)
		}
	case reflect.Map:
		var values openAPISchema
		testkit.NoError(t, json.Unmarshal(testkit.Value(json.Marshal(schema.Values))(t), &values))
		d.checkFields(t, at, goType.Elem(), values)
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(goType) {
			name, option, _ := strings.Cut(f.Tag.Get("json"), ",")
			field, described := schema.Properties[name]
			if !described {
				continue
			}
			if field.Default != nil {
				t.Errorf("%s.%s has a default, which generated clients send as if the user had set it", at, name)
			}
			types, _ := field.Type.([]any)
			if isCollection(f.Type) && option == "omitzero" && !slices.Contains(types, any("null")) {
				t.Errorf("%s.%s has the type %v: allow null in scripts/openapi", at, name, field.Type)
			}
			d.checkFields(t, at+"."+name, f.Type, field)
		}
	}
}

// isCollection reports whether t is a JSON list or map. A slice of bytes is not: it holds raw JSON or base64.
func isCollection(t reflect.Type) bool {
	return t.Kind() == reflect.Map || t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8
}

func TestNullListIsAbsentButEmptyListIsNot(t *testing.T) {
	for list, wantAbsent := range map[string]bool{"null": true, "[]": false} {
		var operation OperationBody
		var service PutServiceBody
		testkit.NoError(t, Decode([]byte(`{"after":`+list+`}`), &operation))
		testkit.NoError(t, Decode([]byte(`{"capabilities":`+list+`}`), &service))
		if (operation.After == nil) != wantAbsent || (service.Capabilities == nil) != wantAbsent {
			t.Errorf("%s is read as after = %#v and capabilities = %#v", list, operation.After, service.Capabilities)
		}
	}
}

func TestOpenAPIHasOptionalBearerToken(t *testing.T) {
	doc := readOpenAPI(t)
	var alternatives []string
	for _, requirement := range doc.Security {
		var schemes []string
		for _, name := range slices.Sorted(maps.Keys(requirement)) {
			schemes = append(schemes, doc.Components.SecuritySchemes[name].Scheme)
		}
		alternatives = append(alternatives, strings.Join(schemes, "+"))
	}
	if want := []string{"bearer", ""}; !slices.Equal(alternatives, want) {
		t.Errorf("the ways to authenticate are %q, want %q", alternatives, want)
	}
}
