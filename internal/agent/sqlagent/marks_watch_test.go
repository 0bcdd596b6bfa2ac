package sqlagent

import "testing"

func TestMarksCountOnlyForTheServiceThatOwnsThem(t *testing.T) {
	alone, shared := []string{"shop"}, []string{"loyalty", "shop"}
	for name, c := range map[string]struct {
		users, owners []string
		want          bool
	}{
		"no marks":                    {alone, nil, false},
		"its own":                     {shared, []string{"", "shop"}, true},
		"another service's":           {shared, []string{"loyalty"}, false},
		"unnamed, in its database":    {alone, []string{""}, true},
		"unnamed, in a shared schema": {shared, []string{""}, false},
	} {
		if got := ownsMarks("shop", c.users, c.owners); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
