package main

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

func TestUnusableFilesOfAnAgentInANodeAreReported(t *testing.T) {
	s, ca := newSecured(t), certtest.NewAuthority("agents")
	s.write("dsn", "rediss://app:secret@"+testkit.Value(freeport.Address())(t))
	s.writePair("client", ca.Issue("app"))
	s.writePair("listener", ca.Issue("stock", "127.0.0.1"))
	s.write("n1/assent.yaml", s.read("n1/assent.yaml")+fmt.Sprintf(
		"\nagents:\n- redis: {service: stock, dsn-file: %q, dsn-cert: %q, dsn-key: %q, tls-cert: %q, tls-key: %q}\n",
		s.file("dsn"), s.file("client.pem"), s.file("client.key"), s.file("listener.pem"), s.file("listener.key")))
	logged := s.serve()
	testkit.Await(t, "the agent to have read its files", func() bool { return logged.Contains("refused") })
	for file, what := range map[string]string{"dsn": "the password", "client.pem": "--dsn-cert", "listener.pem": "its TLS files"} {
		good := s.read(file)
		s.write(file, "")
		s.awaitFinding("agent stock: cannot reload "+what, true)
		s.write(file, good)
		s.awaitFinding("file_unusable", false)
	}
}
