package signature

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"strings"
	"testing"
)

func TestCachedHMACMatchesFreshHMAC(t *testing.T) {
	for i := range 9 * maxKeyed {
		key, head, body := []byte{byte(i / 3)}, strings.Repeat("h", 2*i), strings.Repeat("body", i) // the longest inputs exceed the scratch buffer
		want := hmac.New(sha256.New, key)
		want.Write([]byte(head + "." + body))
		if got := macOf(key, []string{head, "."}, []byte(body)); !bytes.Equal(got[:], want.Sum(nil)) {
			t.Fatalf("use %d differs", i)
		}
	}
}
