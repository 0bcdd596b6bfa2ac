package signature

import (
	"bytes"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Services store their keys, so the derivation must not change. The expected value is from:
// printf bank-a | openssl dgst -sha256 -hmac kkk… -binary | base64
func TestKeyDerivationIsStable(t *testing.T) {
	got := ClusterKey(strings.Repeat("k", 32)).Derive("bank-a").Text()
	if want := servicePrefix + "yMUhYpBK1AwkfSBis2uA17mxdUYGqZY6nAzh9/eM5gk="; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestKeyFilesLoadOrFailWithoutRevealingKeys(t *testing.T) {
	a, b := NewClusterKey(), NewClusterKey()
	write := func(text string, mode os.FileMode) string {
		file := filepath.Join(t.TempDir(), "keys")
		if err := errors.Join(os.WriteFile(file, []byte(text), mode), os.Chmod(file, mode)); err != nil {
			t.Fatal(err)
		}
		return file
	}
	good := write("\ufeff# old\r\n"+a.Text()+" \r\n\r\n"+b.Text(), 0o640)
	if keys, err := ReadClusterKeys(good); err != nil || len(keys) != 2 || !bytes.Equal(keys[0], a) || !bytes.Equal(keys[1], b) {
		t.Errorf("%d keys, %v", len(keys), err)
	}
	key := a.Derive("bank").Text()
	for want, file := range map[string]string{
		"only nodes may have": good,
		"chmod":               write(key, 0o644),
		"holds 0 keys":        write("# none\n", 0o600),
		"holds 5 keys":        write(strings.Repeat(key+"\n", 5), 0o600),
		"line 2":              write(key+"\n"+key[:22], 0o600),
		"not a file name":     key,
	} {
		_, err := ReadKeys(file)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), key[6:20]) || file != key && !strings.Contains(err.Error(), file) {
			t.Errorf("%v, want %q, the file and no key", err, want)
		}
	}
}

func FuzzVerify(f *testing.F) {
	keys, good := []Key{Key(strings.Repeat("k", 32))}, http.Header{}
	Sign(good, keys, Subject{Key: "t/1/do"}, time.Unix(7, 0), []byte("1.5"))
	f.Add("t/1/do", "7", "v1a,x "+good.Get(signatureHeader), "1.5")
	f.Add("t/1/do.7", "1", good.Get(signatureHeader), "5") // the same text with different field boundaries
	f.Fuzz(func(t *testing.T, id, seconds, list, body string) {
		_, err := Verify(http.Header{idHeader: {id}, timeHeader: {seconds}, signatureHeader: {list}}, keys, []byte(body))
		if err == nil && (id != "t/1/do" || seconds != "7" || body != "1.5") {
			t.Errorf("%q at %q with %q passes", id, seconds, body)
		}
	})
}

func BenchmarkSignAndVerify(b *testing.B) {
	cluster, body, h := []ClusterKey{NewClusterKey()}, make([]byte, 500), http.Header{}
	b.ReportAllocs()
	for b.Loop() {
		keys := Derive(cluster, "bank-a")
		Sign(h, keys, Subject{Key: "0197b0c4-8000-7abc-8000-000000000001/1/prepare"}, time.Now(), body)
		if _, err := Verify(h, keys, body); err != nil {
			b.Fatal(err)
		}
	}
}
