package server

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
)

func TestEveryAnnotationIsARoute(t *testing.T) {
	annotated := map[string]string{} // "VERB path" -> RPC
	services := assentv1.File_assent_v1_assent_proto.Services()
	for i := range services.Len() {
		for j := range services.Get(i).Methods().Len() {
			m := services.Get(i).Methods().Get(j)
			rule, ok := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
			if !ok || rule == nil {
				t.Errorf("%s has no HTTP annotation", m.FullName())
				continue
			}
			verb, path := verbOf(rule)
			annotated[verb+" "+path] = string(m.Name())
			checkParameters(t, m, verb, path, rule.GetBody())
			if bound := methodNamed(string(m.Name())).serve.newMessage; bound == nil || bound().ProtoReflect().Descriptor() != m.Input() {
				t.Errorf("%s is not bound to its request, %s", m.Name(), m.Input().Name())
			}
		}
	}
	served := map[string]string{}
	for _, m := range methods {
		if m.page == nil {
			served[m.verb+" "+m.pattern] = m.name
		}
	}
	if !maps.Equal(annotated, served) {
		t.Errorf("the proto file has %v\nREST serves       %v", annotated, served)
	}
}

// A handler would get an empty parameter for a wildcard that params does not know.
func TestEveryWildcardIsAParam(t *testing.T) {
	valid := map[string]string{"id": someID, "branch": "1", "name": "a", "instance": "-", "shard": "0"}
	for _, m := range methods {
		read := 0
		_, err := m.params(func(wildcard string) string { read++; return valid[wildcard] })
		if want := strings.Count(m.pattern, "{"); err != nil || read != want {
			t.Errorf("%s: %d of %d wildcards are read: %v", m.pattern, read, want, err)
		}
	}
}

func verbOf(r *annotations.HttpRule) (verb, path string) {
	switch p := r.GetPattern().(type) {
	case *annotations.HttpRule_Get:
		return "GET", p.Get
	case *annotations.HttpRule_Put:
		return "PUT", p.Put
	case *annotations.HttpRule_Post:
		return "POST", p.Post
	case *annotations.HttpRule_Delete:
		return "DELETE", p.Delete
	}
	return "", ""
}

// checkParameters checks that every field outside the path and the body is a query parameter.
func checkParameters(t *testing.T, m protoreflect.MethodDescriptor, verb, path, body string) {
	t.Helper()
	if body == "*" {
		return
	}
	var want []string
	for i := range m.Input().Fields().Len() {
		name := m.Input().Fields().Get(i).JSONName()
		if !strings.Contains(path, "{"+name+"}") {
			want = append(want, name)
		}
	}
	for _, served := range methods {
		if served.verb == verb && served.pattern == path && !slices.Equal(served.query, want) {
			t.Errorf("%s takes parameters %v, the proto file says %v", m.Name(), served.query, want)
		}
	}
}
