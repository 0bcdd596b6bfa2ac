//go:build integration

package nats

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/natstest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// publishes checks that an agent with the settings validates and stores an operation.
func publishes(t *testing.T, s *stream, settings *Settings) {
	t.Helper()
	a, op := publishtest.Start(t, settings), s.Operation(1)
	testkit.NoError(t, a.Check(t.Context(), op))
	testkit.NoError(t, a.Attempt(t.Context(), op))
	s.Audit(t, list(op))
}

func TestAuthenticatesWithPassword(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t, `authorization { user: app, password: "p@ss/secret" }`)
	publishes(t, newStream(t, server, jetstream.StreamConfig{}, nats.UserInfo("app", "p@ss/secret")), dsn("nats://app:p@ss%2Fsecret@"+server.Address))
	publishtest.FailsToStart(t, dsn("nats://app:secret@"+server.Address), "check the credentials")
	publishtest.FailsToStart(t, dsn(server.Address), "check the credentials")
}

func TestAuthenticatesWithToken(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t, `authorization { token: secret }`)
	publishes(t, newStream(t, server, jetstream.StreamConfig{}, nats.Token("secret")), dsn("nats://secret@"+server.Address))
	publishtest.FailsToStart(t, dsn("nats://other-secret@"+server.Address), "check the credentials")
}

type key struct {
	nkeys.KeyPair
	public, seed string
}

func newKey(t *testing.T, kind nkeys.PrefixByte) key {
	t.Helper()
	pair, err := nkeys.CreatePair(kind, nkeys.AlgEd25519)
	testkit.NoError(t, err)
	public, err := pair.PublicKey()
	testkit.NoError(t, err)
	seed, err := pair.Seed()
	testkit.NoError(t, err)
	return key{pair, public, string(seed)}
}

// issue returns a JWT for the subject. claims are the members of its "nats" object.
func (k key) issue(t *testing.T, subject key, claims string) string {
	t.Helper()
	encode := base64.RawURLEncoding.EncodeToString
	text := encode([]byte(`{"typ":"JWT","alg":"ed25519-nkey"}`)) + "." +
		encode(fmt.Appendf(nil, `{"iat":1,"iss":%q,"sub":%q,"nats":{"version":2,%s}}`, k.public, subject.public, claims))
	signature, err := k.Sign([]byte(text))
	testkit.NoError(t, err)
	return text + "." + encode(signature)
}

func TestAuthenticatesWithNKey(t *testing.T) {
	t.Parallel()
	user := newKey(t, nkeys.PrefixByteUser)
	server := natstest.Start(t, fmt.Sprintf(`authorization { users: [{nkey: %s}] }`, user.public))
	settings := dsn(server.Address)
	settings.NKey = writeFile(t, user.seed+"\n")
	publishes(t, newStream(t, server, jetstream.StreamConfig{}, nats.Nkey(user.public, user.Sign)), settings)
	settings.NKey = writeFile(t, newKey(t, nkeys.PrefixByteUser).seed)
	publishtest.FailsToStart(t, settings, "check the credentials")
}

func TestAuthenticatesWithCredentialsFile(t *testing.T) {
	t.Parallel()
	const unlimited = `"subs":-1,"data":-1,"payload":-1`
	operator, user := newKey(t, nkeys.PrefixByteOperator), newKey(t, nkeys.PrefixByteUser)
	system, account := newKey(t, nkeys.PrefixByteAccount), newKey(t, nkeys.PrefixByteAccount)
	server := natstest.Start(t,
		"operator: "+operator.issue(t, operator, `"type":"operator"`), "system_account: "+system.public, "resolver: MEMORY",
		fmt.Sprintf("resolver_preload { %s: %q, %s: %q }",
			system.public, operator.issue(t, system, `"type":"account"`),
			account.public, operator.issue(t, account, `"type":"account","limits":{`+unlimited+`,"conn":-1,"disk_storage":-1,"mem_storage":-1,"streams":-1,"consumer":-1}`)))
	credentials := func(issuer key) string {
		return writeFile(t, "-----BEGIN NATS USER JWT-----\n"+issuer.issue(t, user, `"type":"user","pub":{"deny":["orders.private"]},`+unlimited)+
			"\n------END NATS USER JWT------\n\n-----BEGIN USER NKEY SEED-----\n"+user.seed+"\n------END USER NKEY SEED------\n")
	}
	settings := dsn(server.Address)
	settings.Creds = credentials(account)
	publishes(t, newStream(t, server, jetstream.StreamConfig{Name: "orders"}, nats.UserCredentials(settings.Creds)), settings)
	testkit.NoError(t, refused(publishtest.Start(t, settings).Check(t.Context(), publishtest.NewOperation(`{"subject":"orders.private","value":0}`)), "not_authorized"))
	settings.Creds = credentials(newKey(t, nkeys.PrefixByteAccount))
	publishtest.FailsToStart(t, settings, "check the credentials")
}

func TestPublishesOverMutualTLS(t *testing.T) {
	t.Parallel()
	files, err := certtest.NewFiles(t.TempDir())
	testkit.NoError(t, err)
	other, err := certtest.NewFiles(t.TempDir())
	testkit.NoError(t, err)
	config := func(more string) string {
		return fmt.Sprintf(`tls { cert_file: %q, key_file: %q, ca_file: %q, verify: true, timeout: 60, %s }`, files.ServerCert, files.ServerKey, files.CA, more)
	}
	settings := func(dsn, ca string, client certtest.Files) *Settings {
		return &Settings{Connection: agent.Connection{DSN: dsn, DSNCA: ca, DSNCert: client.ClientCert, DSNKey: client.ClientKey}}
	}
	client := []nats.Option{nats.RootCAs(files.CA), nats.ClientCert(files.ClientCert, files.ClientKey)}

	server := natstest.Start(t, config(""))
	publishes(t, newStream(t, server, jetstream.StreamConfig{}, client...), settings(server.URL(), files.CA, files))
	publishtest.FailsToStart(t, settings(server.URL(), other.CA, files), "unknown authority")
	publishtest.FailsToStart(t, dsn("tls://"+server.Address), "unknown authority")
	publishtest.FailsToStart(t, settings(shared.URL(), files.CA, files), "secure connection not available")

	first := natstest.Start(t, config(`handshake_first: "1s"`))
	publishes(t, newStream(t, first, jetstream.StreamConfig{}, client...), settings(first.URL()+"?tls_first=true", files.CA, files))
}

// withPermissions configures the user admin, and the user app with the given permissions.
func withPermissions(publish, subscribe string) string {
	return fmt.Sprintf(`authorization { users: [{user: admin, password: secret}, {user: app, password: secret, permissions: {publish: %s, subscribe: %s}}] }`, publish, subscribe)
}

// lookups are the subjects that the guide lists.
const lookups = `"$JS.API.STREAM.NAMES", "$JS.API.STREAM.INFO.*", "$SYS.REQ.USER.INFO"`

func TestMissingPermissionsAreReportedUntilGranted(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t, withPermissions(`{allow: [`+lookups+`, "orders.*"], deny: "orders.private"}`, `"_INBOX_app.>"`))
	s := newStream(t, server, jetstream.StreamConfig{Name: "orders"}, nats.UserInfo("admin", "secret"))
	url := "nats://app:secret@" + server.Address
	publishtest.FailsToStart(t, dsn(url), "may not subscribe to its inbox")
	a := publishtest.Start(t, dsn(url+"?inbox_prefix=_INBOX_app"))
	if a.Broker != "unidentified" {
		t.Errorf("broker = %q without the permission to store an id, want unidentified", a.Broker)
	}
	for _, subject := range []string{"orders.private", "orders.eu.paid"} {
		op := publishtest.NewOperation(`{"subject":"` + subject + `","value":0}`)
		testkit.NoError(t, refused(a.Check(t.Context(), op), "not_authorized", subject))
		testkit.NoError(t, refused(a.Attempt(t.Context(), op), "not_authorized", subject))
	}

	first, second := s.Operation(1), s.Operation(1)
	testkit.NoError(t, a.Check(t.Context(), first))
	testkit.NoError(t, server.Reload(withPermissions(`[`+lookups+`]`, `"_INBOX_app.>"`)))
	publishtest.Poller.Eventually(t, func() error { return refused(a.Attempt(t.Context(), first), "not_authorized") })
	testkit.NoError(t, refused(a.Check(t.Context(), second), "not_authorized"))

	testkit.NoError(t, server.Reload(withPermissions(`">"`, `"nothing"`)))
	publishtest.Poller.Eventually(t, func() error { return unavailable(a.Attempt(t.Context(), first), "may not subscribe to its inbox") })

	testkit.NoError(t, server.Reload(withPermissions(`">"`, `">"`)))
	a.Deliver(t, first)
	a.Deliver(t, second)
	s.Audit(t, list(first, second))
}

func TestPermissionsForLookupsAreRequired(t *testing.T) {
	t.Parallel()
	for _, subject := range []string{"$JS.API.STREAM.NAMES", userInfoSubject} {
		server := natstest.Start(t, withPermissions(fmt.Sprintf(`{deny: %q}`, subject), `">"`))
		publishtest.FailsToStart(t, dsn("nats://app:secret@"+server.Address), fmt.Sprintf("may not publish to %q", subject))
	}
}

func TestPermissionsFromAnotherServerAreIgnored(t *testing.T) {
	var info userInfo
	testkit.NoError(t, json.Unmarshal([]byte(`{"server":{"id":"A"},"data":{"permissions":{"publish":{"deny":[">"]}}}}`), &info))
	if rules, err := info.rules("A"); err != nil || rules.allows("orders") {
		t.Errorf("from the connected server: got %+v, %v", rules, err)
	}
	if _, err := info.rules("B"); !isUnreported(err) {
		t.Errorf("from another server: got %v", err)
	}
}

func TestAccountWithoutJetStreamPreventsStartup(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t, `accounts { plain { users: [{user: app, password: secret}] } }`)
	publishtest.FailsToStart(t, dsn("nats://app:secret@"+server.Address), "enable JetStream")
}

func TestDSNSelectsTheJetStreamDomain(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t, "jetstream { store_dir: data, domain: hub }") // replaces the default block
	publishes(t, newStream(t, server, jetstream.StreamConfig{}), dsn(server.URL()+"?domain=hub"))
	if _, err := publishtest.Open(t, dsn(server.URL()+"?domain=other")); !publishtest.IsUnreachable(err) {
		t.Errorf("another domain: got %v, want an UnreachableError", err)
	}
}
