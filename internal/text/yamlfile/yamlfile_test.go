package yamlfile

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
)

type user struct {
	Name  string   `yaml:"name"`
	Roles []string `yaml:"roles,flow"`
}

func users(text string) ([]user, error) {
	var file struct {
		Users []user `yaml:"users"`
	}
	doc, err := Parse([]byte(text))
	if doc == nil {
		return nil, err
	}
	err = Decode(doc, &file)
	return file.Users, err
}

func TestEquivalentYAMLFormsDecodeAlike(t *testing.T) {
	shop := user{"shop", []string{"read"}}
	for text, want := range map[string][]user{
		"# nothing\n": nil,
		"users:\n":    nil,
		"users:\n- name: shop\n  roles: [read]\n":              {shop},
		"users:\n- name: shop\n  roles: read # one\n":          {shop},
		"users:\n- name: “shop”\n  roles: [read\u200b]\n":      {shop},
		"users:\n- name: ' shop'\n":                            {{Name: " shop"}},
		"users:\n- &a {name: shop, roles: read}\n- <<: *a\n":   {shop, shop},
		"users:\n- &a {name: shop, roles: read}\n- <<: [*a]\n": {shop, shop},
		"users:\n- name: &n read\n  roles: *n\n":               {{"read", []string{"read"}}},
	} {
		if got, err := users(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestErrorsNameLineAndCause(t *testing.T) {
	jargon := regexp.MustCompile(`unmarshal|!!|yamlfile\.|octet|token`)
	for text, want := range map[string]string{
		"users:\n# M\xfcller\n":                       "line 2 is not UTF-8",
		"users:\n\t- name: shop\n":                    "line 2 begins with a tab",
		"users:\n- name: \x1b[0m\n":                   "line 2 contains a control character",
		"users:\n- name: @shop\n":                     "line 2: a value begins with a character that YAML reserves",
		"users:\n- name: a: b\n":                      `line 2: unexpected ": "`,
		"users:\n- name: a\n  roles: [submit: b]\n":   `line 3: an entry of "roles" must be one plain value: remove the space`,
		"users:\n- name: a\n  role: [read]\n":         `line 3: unknown key "role" in an entry of "users"; did you mean "roles"?`,
		"users:\n- name: a\n  name: b\n":              `line 3: "name" is already set in line 2`,
		"users:\n  name: a\n":                         `line 2: "users" must be a list`,
		"users:\n- name:a\n":                          "line 2: an entry of \"users\" must consist of",
		"users:\n- name: [a, b]\n":                    `line 2: "name" must be one plain value`,
		"users: []\n---\nusers: []\n":                 "more than one document",
		"users:\n- &a\n  name: shop\n  <<: [*a, 1]\n": "line 4",
	} {
		if _, err := users(text); err == nil || !strings.Contains(err.Error(), want) || jargon.MatchString(err.Error()) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestEveryInvalidEscapeBlamesTheBackslash(t *testing.T) {
	for _, escape := range []string{`\d`, `\users`, `\Users`, `\xyz`, `\ud800`} {
		if _, err := Parse([]byte(`path: "C:` + escape + `"`)); err == nil || !strings.Contains(err.Error(), "a backslash in double quotes") {
			t.Errorf("%s: %v", escape, err)
		}
	}
}
