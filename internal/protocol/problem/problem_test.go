package problem

import (
	"encoding/json"
	"reflect"
	"testing"
)

// A field that Each forgets would be decoded from a listing, and then dropped.
func TestEachVisitsEveryFieldUnderItsJSONName(t *testing.T) {
	var listed Listed
	fields := reflect.ValueOf(&listed).Elem()
	for i := range fields.NumField() {
		fields.Field(i).Set(reflect.ValueOf(map[string]string{"name": fields.Type().Field(i).Name}))
	}
	encoded, err := json.Marshal(listed)
	if err != nil {
		t.Fatal(err)
	}
	var want map[Kind]map[string]string
	if err := json.Unmarshal(encoded, &want); err != nil {
		t.Fatal(err)
	}
	got := map[Kind]map[string]string{}
	listed.Each(func(kind Kind, causes map[string]string) { got[kind] = causes })
	if !reflect.DeepEqual(got, want) {
		t.Errorf("Each visits %v, but the listing has %v", got, want)
	}
}
