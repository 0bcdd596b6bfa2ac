// Package jwttest runs a JWT issuer for tests.
package jwttest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// Issuer publishes one key over TLS.
type Issuer struct {
	URL      string
	CA       string       // path of the CA file for its TLS certificate
	Down     atomic.Bool  // if set, it responds with 503
	Requests atomic.Int64 // number of requests received

	Token             atomic.Pointer[string] // if set, the bearer token that it requires
	KeysURL           atomic.Pointer[string] // if set, the jwks_uri that it publishes
	LastAuthorization atomic.Pointer[string] // the Authorization header of the latest request

	t   testing.TB
	key atomic.Pointer[ecdsa.PrivateKey]
}

// Start runs an Issuer until the test ends.
func Start(t testing.TB) *Issuer {
	i := &Issuer{t: t, CA: filepath.Join(t.TempDir(), "issuer.pem")}
	i.Rotate()
	s := httptest.NewTLSServer(http.HandlerFunc(i.serve))
	t.Cleanup(s.Close)
	i.URL = s.URL
	i.check(os.WriteFile(i.CA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600))
	return i
}

func (i *Issuer) serve(w http.ResponseWriter, r *http.Request) {
	i.Requests.Add(1)
	i.LastAuthorization.Store(new(r.Header.Get("Authorization")))
	if token := i.Token.Load(); token != nil && r.Header.Get("Authorization") != "Bearer "+*token {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	self := "https://" + r.Host
	answer := map[string]any{"issuer": self, "jwks_uri": self + "/keys"}
	if other := i.KeysURL.Load(); other != nil {
		answer["jwks_uri"] = *other
	}
	if r.URL.Path != "/.well-known/openid-configuration" {
		answer = map[string]any{"keys": []any{map[string]string{"kty": "unknown"}, jose.JSONWebKey{Key: i.key.Load().Public()}}}
	}
	text, err := json.Marshal(answer)
	if err != nil || i.Down.Load() {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	_, _ = w.Write(text)
}

// Rotate replaces the signing key with a new one.
func (i *Issuer) Rotate() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	i.check(err)
	i.key.Store(key)
}

// Sign returns a signed JWT. Unless claims overrides them, the subject is "shop", the audience is "assent",
// and the token expires in an hour.
func (i *Issuer) Sign(claims map[string]any) string {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: i.key.Load()}, nil)
	i.check(err)
	usual := map[string]any{"iss": i.URL, "sub": "shop", "aud": "assent", "exp": time.Now().Add(time.Hour).Unix()}
	token, err := jwt.Signed(signer).Claims(usual).Claims(claims).Serialize()
	i.check(err)
	return token
}

func (i *Issuer) check(err error) {
	if err != nil {
		i.t.Fatal(err)
	}
}
