package server

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/node/auth/login/jwttest"
	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// roleOf lists the test identities. Each logs in with a token, a certificate or a JWT.
var roleOf = map[string]string{
	"submit": "submit:ledger-*", "register": "register:ledger-a", "credential": "credential", "read": "read", "read-data": "read-data", "operate": "operate", "admin": "admin",
}

// letIn lists the requests that each identity other than admin may make. It is independent of
// the method table.
var letIn = map[string]string{
	"submit":                                 "SubmitTransaction SubmitBatch BeginTransaction EnlistOperations AcquireLocks CommitTransaction OrderTransaction HeartbeatTransaction GetKeyOutcome",
	"submit register read read-data operate": "GetTransaction",
	"submit register operate":                "RollbackTransaction CheckOrphan",
	"register":                               "PutService DeleteService RenewInstance",
	"register read read-data operate":        "GetService",
	"register operate":                       "WakeService RemoveInstance ListJointBranches",
	"read read-data operate":                 "ListTransactions ExportHistory GetHistoryStatus ListLocks ListDeadlocks ListServices ListLostCommits ListRecovery ListAuditEntries ListFindings Metrics ServerReflectionInfo",
	"operate":                                "ResolveTransaction SettleBranch RetryBranch RepublishMessage RepairReservation AcceptBroker VerifyService ResolveLostCommits FinishOrphans DrainNode UndrainNode TransferShard ReleaseCluster AcceptHistoryLoss",
	"":                                       "RemoveNode SetReplicas GrowCluster Backup RecordBackup",

	"nobody submit register credential read read-data operate":       "GetCluster",
	"wrong nobody submit register credential read read-data operate": "Live Ready AgentsReady Check List Watch",
}

// wantAtGate returns 401, 403, or 0 if the caller is authorized.
func wantAtGate(t *testing.T, request, who string) int {
	for callers, requests := range letIn {
		switch {
		case !slices.Contains(strings.Fields(requests), request):
		case who == "admin", slices.Contains(strings.Fields(callers), who):
			return 0
		case who == "nobody", who == "wrong":
			return http.StatusUnauthorized
		default:
			return http.StatusForbidden
		}
	}
	t.Fatalf("%s has no rule: give it one in its method, and in letIn", request)
	return 0
}

// withLogins is a server that requires authentication.
type withLogins struct {
	*Server
	bearer    map[string]string // Authorization by identity
	authority *pki.Authority
	sso       *jwttest.Issuer
	lines     strings.Builder
}

func newWithLogins(t *testing.T, c Coordinator, logins Logins) *withLogins {
	s := &withLogins{bearer: map[string]string{}, authority: testkit.Must(pki.NewAuthority("test", time.Now())), sso: jwttest.Start(t)}
	identities, rules := "identities:\n", ""
	add := func(name string, roles ...string) {
		token, hash := login.NewToken()
		s.bearer[name] = "Bearer " + token
		list := `["` + strings.Join(roles, `","`) + `"]`
		identities += fmt.Sprintf("- {name: %s, roles: %s, tokens: [%q], certificates: [%[1]s.example]}\n", name, list, hash)
		rules += fmt.Sprintf("{claim: sub, value: %s, roles: %s},", name, list)
	}
	for name, role := range roleOf {
		add(name, role)
	}
	add("shop", "submit")
	add("payments", "register:pay", "credential:cards")
	file := filepath.Join(t.TempDir(), "identities.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "%sissuers: [{issuer: %q, ca: %q, audience: assent, rules: [%s]}]", identities, s.sso.URL, s.sso.CA, rules), 0o600); err != nil {
		t.Fatal(err)
	}
	log, reg, own := slog.New(slog.DiscardHandler), prometheus.NewRegistry(), certify(s.authority, time.Hour, "127.0.0.1")
	logins.Identities = testkit.Must(login.Open(file, log))
	s.Server = testkit.Must(New(Config{
		Coordinator: c, ClusterID: func() string { return theCluster().ID }, Registerer: reg, Gatherer: reg, Logger: log, Logins: logins, AuditLog: &s.lines,
		TLS: &TLS{Certificate: func() *tls.Certificate { return own }, ClientAuthorities: s.authority.Pool},
	}))
	t.Cleanup(s.Close)
	return s
}

func certify(by *pki.Authority, lifetime time.Duration, name string) *tls.Certificate {
	return new(testkit.Must(testkit.Must(by.Issue(pki.Server|pki.Client, time.Now(), lifetime, name)).TLS()))
}

// expect sends a request such as "GET /v1/locks", checks the status and returns the body.
func (s *withLogins) expect(t *testing.T, code int, who, request, body string, header ...string) string {
	t.Helper()
	if who != "" {
		header = append(header, "Authorization", s.bearer[who])
	}
	verb, path, _ := strings.Cut(request, " ")
	w := send(t, s.Server, verb, path, body, header...)
	if w.Code != code {
		t.Errorf("%s: %s %s: %d %.300s, want %d", who, request, body, w.Code, w.Body, code)
	}
	return w.Body.String()
}

func (s *withLogins) clientTLS(cert *tls.Certificate) *tls.Config {
	config := &tls.Config{RootCAs: s.authority.Pool()}
	if cert != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	}
	return config
}

func dialWithTLS(t *testing.T, address string, config *tls.Config) *grpc.ClientConn {
	conn := testkit.Must(grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(credentials.NewTLS(config))))
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// callAtGate calls any gRPC method, and returns the result in the form of wantAtGate.
func callAtGate(t *testing.T, conn *grpc.ClientConn, method, authorization string, message bool) int {
	ctx := testContext(t)
	if authorization != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", authorization)
	}
	stream := testkit.Must(conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method))
	if message {
		_ = errors.Join(stream.SendMsg(&emptypb.Empty{}), stream.CloseSend()) // errors show in the status
	}
	switch err := stream.RecvMsg(&emptypb.Empty{}); status.Code(err) {
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.OK, codes.InvalidArgument:
	default:
		t.Errorf("%s: %v", method, err)
	}
	return 0
}

var somePath = strings.NewReplacer("{id}", someID, "{name}", "ledger-a", "{branch}", "1", "{shard}", "0")

// This test covers every served route. TestEveryAnnotationIsARoute checks that these match the
// API definition.
func TestEveryRouteEnforcesItsRoles(t *testing.T) {
	s := newWithLogins(t, &fake{ready: true}, Logins{})
	base, rpc := serve(t, s.Server)
	base = strings.Replace(base, "http:", "https:", 1)
	type credential struct {
		who, kind, authorization string
		cert                     *tls.Certificate
	}
	all := []credential{
		{"nobody", "nothing", "", nil},
		{"nobody", "unlisted certificate", "", certify(s.authority, time.Hour, "other.example")},
		{"wrong", "token", s.bearer["admin"] + "0", nil},
		{"wrong", "empty token", "Bearer", nil},
		{"wrong", "scheme", strings.Replace(s.bearer["admin"], "Bearer", "Basic", 1), nil},
		{"wrong", "token beside a certificate", "Bearer x", certify(s.authority, time.Hour, "admin.example")},
		{"wrong", "expired jwt", "Bearer " + s.sso.Sign(map[string]any{"sub": "admin", "exp": 1}), nil},
		{"wrong", "expired certificate", "", certify(s.authority, -time.Hour, "admin.example")},
		{"wrong", "authority", "", certify(testkit.Must(pki.NewAuthority("test", time.Now())), time.Hour, "admin.example")},
	}
	for who := range roleOf {
		all = append(all, credential{who, "token", s.bearer[who], nil}, credential{who, "certificate", "", certify(s.authority, time.Hour, who+".example")},
			credential{who, "jwt", "Bearer " + s.sso.Sign(map[string]any{"sub": who}), nil})
	}
	for _, c := range all {
		t.Run(c.who+" "+c.kind, func(t *testing.T) {
			client := &http.Client{Transport: &http.Transport{TLSClientConfig: s.clientTLS(c.cert)}}
			defer client.CloseIdleConnections()
			for _, m := range methods {
				verbs := []string{m.verb}
				if m.reads() {
					verbs = append(verbs, http.MethodHead)
				}
				for _, verb := range verbs {
					req := testkit.Must(http.NewRequest(verb, base+somePath.Replace(m.pattern), nil))
					if c.authorization != "" {
						req.Header.Set("Authorization", c.authorization)
					}
					answer, err := client.Do(req)
					if err != nil {
						t.Fatal(err)
					}
					body, got := testkit.Must(io.ReadAll(answer.Body)), answer.StatusCode
					_ = answer.Body.Close()
					if got == http.StatusOK || got == http.StatusBadRequest { // for lack of a body
						got = 0
					}
					if want := wantAtGate(t, m.name, c.who); got != want || (got == 401) != (answer.Header.Get("WWW-Authenticate") != "") {
						t.Errorf("%s %s: %d %.200s, want %d", verb, m.pattern, got, body, want)
					}
				}
			}
			conn := dialWithTLS(t, rpc, s.clientTLS(c.cert))
			for service, info := range s.grpc.GetServiceInfo() {
				for _, m := range info.Methods {
					// An unauthorized caller is rejected before it sends a message.
					want := wantAtGate(t, m.Name, c.who)
					if got := callAtGate(t, conn, "/"+service+"/"+m.Name, c.authorization, want == 0); got != want {
						t.Errorf("%s/%s: %d, want %d", service, m.Name, got, want)
					}
				}
			}
		})
	}
}

func TestCallWithoutARuleIsRejected(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	gatedGRPC{s.grpc, s.Server}.RegisterService(&grpc.ServiceDesc{
		ServiceName: "new", Methods: []grpc.MethodDesc{{MethodName: "GetCluster"}}, Streams: []grpc.StreamDesc{{StreamName: "Watch", ServerStreams: true}},
	}, nil)
	_, rpc := serve(t, s.Server)
	for _, method := range []string{"/new/GetCluster", "/new/Watch"} {
		if got := callAtGate(t, dialWithTLS(t, rpc, s.clientTLS(nil)), method, s.bearer["admin"], true); got != http.StatusForbidden {
			t.Errorf("%s: %d", method, got)
		}
	}
}

func TestRejectionDoesNotWaitForTheBody(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	s.http.ReadTimeout = 0
	base, _ := serve(t, s.Server)
	conn := testkit.Must(tls.Dial("tcp", strings.TrimPrefix(base, "http://"), s.clientTLS(nil)))
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(conn, "POST /v1/transactions HTTP/1.1\r\nHost: localhost\r\nAuthorization: %s\r\nContent-Length: 100\r\n\r\n", s.bearer["read"])
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, "403") {
		t.Errorf("%q, %v", line, err)
	}
}

func TestUnauthenticatedCallersHaveLimitedAccess(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	if got := s.expect(t, 200, "", "GET /v1/cluster", ""); !strings.Contains(got, theCluster().ID) || strings.Contains(got, "n1") {
		t.Errorf("an unauthenticated caller got %s, want the cluster id and no nodes", got)
	}
	if got := s.expect(t, 200, "register", "GET /v1/cluster", ""); !strings.Contains(got, "n1") {
		t.Errorf("a service got %s, want the nodes", got)
	}
	s.expect(t, 421, "", "GET /v1/locks", "", rest.ClusterHeader, "another")

	s = newWithLogins(t, &fake{}, Logins{Optional: true})
	s.expect(t, 200, "", "GET /v1/locks", "")
	s.expect(t, 401, "", "GET /v1/locks", "", "Authorization", "Bearer wrong")
	s.expect(t, 403, "submit", "GET /v1/locks", "")
}

func TestSubmissionsAreRateLimitedPerIdentity(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{SubmitRate: 0.0001, SubmitBurst: 2})
	const begin = "/v1/transactions:begin"
	for _, code := range []int{200, 429} {
		s.expect(t, code, "submit", "POST "+begin, "")
		s.expect(t, code, "submit", "POST /v1/transactions", operations(`{"service":"ledger-a","payload":1}`))
	}
	if w := send(t, s.Server, "POST", begin, "", "Authorization", s.bearer["submit"]); w.Header().Get("Retry-After") == "" || !strings.Contains(w.Body.String(), "RATE_LIMITED") {
		t.Errorf("%v %s", w.Header(), w.Body)
	}
	for _, verb := range []string{"commit", "rollback", "heartbeat"} {
		s.expect(t, 200, "submit", "POST "+someTransaction+"/"+verb, "")
	}
	s.expect(t, 200, "shop", "POST "+begin, "")
	now := time.Now()
	wait := time.Duration(problemOf(s.rates.take("submit", now)).err.RetryAfterMs) * time.Millisecond
	if err := s.rates.take("submit", now.Add(wait)); err != nil {
		t.Errorf("after the advised delay: %v", err)
	}
}
