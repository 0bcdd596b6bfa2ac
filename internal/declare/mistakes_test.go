package declare

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestJoinedTemplatesAreRejectedUnlessStored(t *testing.T) {
	for want, keys := range map[string][]string{
		"two keys": {
			"account/{a} - account/{b}", "account/{a} account/{b}", "account/{a},card/{b}", "account/{a}; card/{b}", "account/{a} and card/{b}",
			"rates, account/{a}", "account/{a}, rates", "account/{a}/balance account/{b}/balance", "account:{a} account:{b}",
		},
		"a key and its mode": {
			"account/{a} shared", "account/{a}:shared", "account/{a} (shared)", "account/{a}, mode: Shared", "rates exclusive", "shared: account/{a}",
		},
		"": {"order/{a}/line items/{b}", "cell/{a},{b}", "name/{a} {b}/x", "folder/{a}/shared", "folder:{a}:shared", "shared files/{a}", "range/{a} - {b}", "{a}-{b}"},
	} {
		for _, key := range keys {
			d := declared("a integer, b integer")
			d.Locks = []wire.DeclaredLock{{Key: key}}
			all := wire.Declarations{Operations: map[string]wire.Declaration{"move": d}}
			if err := Check(all); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("Check(%q) = %v, want %q", key, err, want)
			}
			if _, err := Compile(all); err != nil {
				t.Errorf("Compile(%q): %v", key, err)
			}
		}
	}
}
