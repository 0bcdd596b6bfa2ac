package login

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	maxVerified = 4096        // size of the cache of verified JWTs
	verifiedTTL = time.Minute // maximum time that a JWT stays cached
)

type verified struct {
	caller *access.Identity
	until  time.Time
}

func (t *table) jwt(ctx context.Context, token string, sum digest, now time.Time) (*access.Identity, error) {
	if v, ok := t.verified.Get(sum); ok && now.Before(v.until) {
		return v.caller, nil
	}
	from := t.issuers[claimedIssuer(token)]
	if from == nil {
		return nil, reason.New(reason.Unauthenticated, "list its exact issuer (iss) under issuers in the identities file",
			"the token is not a JWT from a known issuer")
	}
	valid, err := from.verify(ctx, token, now)
	if err != nil {
		return nil, err
	}
	var claims exactClaims
	if err := valid.Claims(&claims); err != nil {
		return nil, reason.New(reason.Unauthenticated, "get a new one", "the claims of the JWT cannot be read")
	}
	caller, err := from.identify(claims)
	if err != nil {
		return nil, err
	}
	t.verified.Add(sum, verified{caller, now.Add(min(verifiedTTL, valid.Expiry.Sub(now)))})
	return caller, nil
}

// exactClaims keeps numbers as json.Number.
type exactClaims map[string]any

// UnmarshalJSON implements json.Unmarshaler.
func (c *exactClaims) UnmarshalJSON(text []byte) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	return d.Decode((*map[string]any)(c))
}

// claimedIssuer returns the unverified iss claim. It is used only to select the keys for verification.
func claimedIssuer(token string) string {
	var claims struct {
		Issuer string `json:"iss"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return ""
	}
	return claims.Issuer
}

var algorithms = []string{
	oidc.RS256, oidc.RS384, oidc.RS512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.EdDSA,
}

// verify validates a JWT. It does not return the library's errors, because they quote the token.
func (i *issuer) verify(ctx context.Context, token string, now time.Time) (*oidc.IDToken, error) {
	config := &oidc.Config{ClientID: i.Audience, SupportedSigningAlgs: algorithms, Now: func() time.Time { return now }}
	keys := i.keys.current()
	valid, err := oidc.NewVerifier(i.URL, keys, config).Verify(ctx, token)
	if err != nil && !isSignedBy(ctx, keys, token) { // the issuer may have a new key
		fetchErr := i.keys.fetchOnDemand(ctx, now)
		if latest := i.keys.current(); latest != keys {
			valid, err = oidc.NewVerifier(i.URL, latest, config).Verify(ctx, token)
		}
		if err != nil && fetchErr != nil {
			return nil, reason.New(reason.NotReady, "retry; see the coordinator's log for the cause",
				"the keys of the JWT's issuer cannot be fetched")
		}
	}
	if err == nil {
		return valid, nil
	}
	if expired, ok := errors.AsType[*oidc.TokenExpiredError](err); ok {
		return nil, reason.New(reason.Unauthenticated, "get a new one", "the JWT expired at %s", expired.Expiry.UTC().Format(time.RFC3339))
	}
	return nil, reason.New(reason.Unauthenticated, "get one for the audience "+strconv.Quote(i.Audience),
		"the JWT has a wrong signature or audience, or is not valid yet")
}

func isSignedBy(ctx context.Context, keys *oidc.StaticKeySet, token string) bool {
	_, err := keys.VerifySignature(ctx, token)
	return err == nil
}

// identify builds the identity for verified claims. It prefixes the name with the issuer. Otherwise a subject
// could own the transactions of an identity with the same name in the file or at another issuer.
func (i *issuer) identify(claims map[string]any) (*access.Identity, error) {
	name, _ := claim(claims, i.NameClaim).(string)
	caller := &access.Identity{Name: i.Name + "#" + name, By: "jwt"}
	if name == "" || len(caller.Name) > wire.MaxCallerBytes || strings.ContainsFunc(name, unicode.IsControl) {
		return nil, reason.New(reason.Unauthenticated, "set name-claim in the identities file to a claim that holds a short string",
			"the JWT has no usable name in its claim %q", i.NameClaim)
	}
	if emailVerified, present := claims["email_verified"]; i.NameClaim == "email" && present && !matches(emailVerified, "true") {
		return nil, reason.New(reason.Unauthenticated, "confirm it at the issuer", "the email address in the JWT is not verified")
	}
	for _, r := range i.Rules {
		if r.matches(claims) {
			caller.Roles = append(caller.Roles, r.granted...)
		}
	}
	return caller, nil
}
