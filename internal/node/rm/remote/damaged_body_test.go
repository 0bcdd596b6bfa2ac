package remote

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

// damagedForms returns an object's text with each of the defects that real servers produce.
func damagedForms(object string) map[string]string {
	open := strings.TrimSuffix(object, "}")
	return map[string]string{
		"notice":        "[03-Jan] Deprecated: pay.php, line 3\n#0 {main}\n" + object,
		"notice, space": "Deprecated: pay.php, line 3\n \ufeff" + object,
		"trailing text": object + "\n<!-- 0.2 s -->",
		"NaN":           open + `,"score":NaN}`,
		"nested NaN":    open + `,"risk":{"scores":[1,NaN]}}`,
		"raw newline":   open + ",\"msg\":\"a\nb\"}",
		"duplicate":     open + `,"id":1,"id":1}`,
		"cut off":       open + `,"msg":`,
		"large":         open + `,"log":"` + strings.Repeat("x", rm.MaxResponseBytes), // the transport reads no further
	}
}

func TestDamagedBodyThatBeginsLikeAFailureIsNoSuccess(t *testing.T) {
	described := rm.Action{RefusedBodies: []string{`{"code":51}`, `{"data":{"declined":true}}`}}
	for _, c := range []struct {
		action   rm.Action
		object   string
		do, undo rm.Kind
	}{
		{described, `{"code":51}`, rm.Indefinite, rm.Done}, // refused_bodies does not apply to an undo
		{described, `{"data":{"declined":true}}`, rm.Indefinite, rm.Done},
		{described, `{"code":0}`, rm.Executed, rm.Done},
		{rm.Action{}, `{"ok":false}`, rm.Indefinite, rm.Indefinite},
		{rm.Action{}, `{"error":{"code":7}}`, rm.Indefinite, rm.Indefinite},
		{rm.Action{}, `{"ok":true,"error":null}`, rm.Executed, rm.Done},
		{rm.Action{}, `{"data":{"ok":false}}`, rm.Executed, rm.Done},
		{rm.Action{AnyBody: true}, `{"ok":false}`, rm.Executed, rm.Done},
	} {
		for form, body := range damagedForms(c.object) {
			if do, undo := readAction(c.action, 200, []byte(body)); do.Kind != c.do || undo.Kind != c.undo {
				t.Errorf("%s with the defect %q: the do is %.200s, and the undo is %.200s", c.object, form, told(do), told(undo))
			}
		}
	}
	for body, want := range map[string]rm.Kind{`{"code":51,"score":NaN}`: rm.Indefinite, `{"code":0,"score":NaN}`: rm.Executed} {
		validation := actionReading{Action: described, status: 200, body: []byte(body)}
		if r := validation.read(rm.Validate); r.Kind != want {
			t.Errorf("the validation with %s is %s", body, told(r))
		}
	}
}

func TestIntactStartEndsAtTheDamage(t *testing.T) {
	for body, want := range map[string]string{
		`{"data":{"declined":true,"score":NaN}}`:           `{"data":{"declined":true}}`,
		`{"a":[{"b":1},x`:                                  `{"a":[{"b":1}]}`,
		`{"a`:                                              `{"?":"?"}`,
		"{\"error\":[\"a\nb\"]}":                           `{"error":["?"]}`,
		`{"error":{"score":NaN}}`:                          `{"error":{"?":"?"}}`,
		`{"error":[],"score":NaN}`:                         `{"error":[]}`,
		`{"error": "C:\data"}`:                             `{"error":"?"}`,
		"{\"error\":{\"message\":\"a\nb\"}}":               `{"error":{"message":"?"}}`,
		"Notice: {\"error\":\"miss\"}\n{\"success\":true}": `{"success":true}`,

		// These are valid, or have other formats.
		`{"code":51}`:                           "",
		"[\n{\"ok\":false},NaN]":                "",
		"[\n{\"ok\":false,\"a\":NaN}]":          "",
		"{\"error\":\"row 1\"}\n{\"id\":2}\n":   "",
		`Queued: {"job":7,"error":"disk full"}`: "",
		"data: {\"success\":false}\n\n":         "",
		"<Body>\n{\"success\":false}\n</Body>":  "",
		"OK":                                    "",
		"":                                      "",
	} {
		if got := intactStart([]byte(body)); string(got) != want {
			t.Errorf("%s: got %s, want %s", body, got, want)
		}
	}
}

func TestDamagedRowIsNotTakenForTheWholeBody(t *testing.T) {
	for body, want := range map[string]rm.Kind{
		"[{\"ok\":true}, \n {\"ok\":false,\"id\":1,\"id\":2}]":    rm.Executed, // as json_agg writes it
		"[{\"ok\":true},\r\n{\"ok\":false,\"score\":NaN}]":        rm.Executed,
		"[{\"ok\":true},\n{\"ok\":false}":                         rm.Executed,
		"[{\"check\":\n{\"ok\":false,\"score\":NaN}}]":            rm.Executed,
		"{\"ok\":false,\"score\":NaN}\n{\"ok\":true}\n":           rm.Executed,
		"Warning: in pay.php,\n{\"ok\":false,\"score\":NaN}":      rm.Indefinite,
		"[03-Jan] Warning:\n{\"ok\":false,\"score\":NaN}":         rm.Indefinite,
		"{\"ok\":false,\"rows\":[\n{\"a\":NaN},\n{\"a\":1}\n]}\n": rm.Indefinite,
	} {
		if do, _ := readAction(rm.Action{}, 200, []byte(body)); do.Kind != want {
			t.Errorf("%q: the do is %s, want %s", body, told(do), want)
		}
	}
}

func FuzzIntactStart(f *testing.F) {
	f.Add([]byte(`{"a":[1,{"b":"c","d":NaN`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if start := intactStart(body); start != nil && (!json.Valid(start) || start[0] != '{') {
			t.Fatalf("%q gives %q, which is no JSON object", body, start)
		}
	})
}
