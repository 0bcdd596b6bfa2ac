//go:build integration

package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestSuspectedTypoNeedsTheFlagOnAgentAndNode(t *testing.T) {
	t.Parallel()
	const (
		flag      = "--allow-suspected-typos"
		suspicion = "a key and its mode"
		header    = "operations:\n  add:\n    params: {id: integer}\n    locks: ['counter/{id}:shared']\n"
		file      = header + "    statements: [{sql: UPDATE counter SET n = n + 1 WHERE id = $1, args: [id]}]\n"
	)
	strict, _ := serving(t)
	lenient, _ := serving(t, flag)
	s := &repairSite{t: t, db: startDatabase(t, "postgres"), url: lenient, file: filepath.Join(t.TempDir(), "bank.yaml"), log: &testkit.LogBuffer{}}
	s.write(s.file, file)

	declarations := writeDeclarations(t, header)
	put := strings.ReplaceAll("service put other --prepare URL/p --commit URL/c --rollback URL/r --operations ", "URL", lenient)
	operator{t, strict}.says(put+declarations, exitRefused, suspicion)
	s.run(exitUsage, suspicion, "agent postgres --service bank --operations "+s.file)

	s.background("agent", "postgres", "--service", "bank", "--dsn", s.db.dsn, "--coordinator", lenient, "--operations", s.file, flag)
	s.await(`STATE +commit`, `txn submit --op bank={"op":"add","id":1}`)
	wantTexts(t, s.log.String(), suspicion)

	s.write(s.file, strings.Replace(file, "add:", "reloaded:", 1))
	s.await(`STATE +commit`, `txn submit --op bank={"op":"reloaded","id":1}`)
}
