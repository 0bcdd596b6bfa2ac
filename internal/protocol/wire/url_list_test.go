package wire

import (
	"reflect"
	"strings"
	"testing"
)

// A new field whose name ends in URL fails this test until URLs returns it.
func TestURLsOmitsNoField(t *testing.T) {
	s := ServiceSpec{Actions: []Action{{Name: "book"}}}
	urls := s.URLs()
	for _, u := range urls {
		*u = "edited"
	}
	fields := 0
	for _, v := range []reflect.Value{reflect.ValueOf(s), reflect.ValueOf(s.Actions[0])} {
		for _, field := range reflect.VisibleFields(v.Type()) {
			if strings.HasSuffix(field.Name, "URL") {
				if fields++; v.FieldByIndex(field.Index).String() != "edited" {
					t.Errorf("URLs omits %s.%s", v.Type().Name(), field.Name)
				}
			}
		}
	}
	if fields != len(urls) {
		t.Errorf("%d URLs for %d fields", len(urls), fields)
	}
}
