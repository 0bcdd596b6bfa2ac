//go:build integration

package sdks

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// checkoutLanguages have a service and a client in testdata/checkout. A service is named after its language.
var checkoutLanguages = slices.Concat([]string{"go"}, languages)

// programs are the commands of one language's part in the checkout. Both listen on PORT, and use DATABASE_URL, or
// JDBC_URL in Java.
//
// The service has the operation bill, the action ship, the external action charge and the message receipt. Each handler
// and undo stores the payload that it has decoded, in the table effect or at PROVIDER_URL. VERSION selects the payload's
// type. The service shuts down after SIGTERM.
//
// The client serves POST /order, and responds with a report. It uses only what release 0.16.0 already had.
type programs struct{ service, client []string }

// repository is the root of this checkout.
func repository() string { return testkit.Must(filepath.Abs("../../../..")) }

// builtPrograms caches the results of buildPrograms for this repository. The tests that use it are not parallel.
var builtPrograms = map[string]programs{}

func currentPrograms(t *testing.T, language string) programs {
	if _, ok := builtPrograms[language]; !ok {
		builtPrograms[language] = buildPrograms(t, repository(), language, "client", "service")
	}
	return builtPrograms[language]
}

// buildPrograms builds the named programs with the SDK of the repository at root.
func buildPrograms(t *testing.T, root, language string, names ...string) programs {
	dir, sdk := testkit.Value(os.MkdirTemp(buildDir, language))(t), filepath.Join(root, "sdk", language)
	testkit.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join("testdata", "checkout", language))))
	if language != "go" {
		runScriptAt(t, filepath.Join(sdk, "relay.sh"), nil, "--build")
	}
	var command func(name string) []string
	switch language {
	case "go":
		for _, name := range names {
			runIn(t, root, "go", "build", "-ldflags=-s", "-o", filepath.Join(dir, name, name), filepath.Join(dir, name, "main.go"))
		}
		command = func(name string) []string { return []string{filepath.Join(dir, name, name)} }
	case "python":
		command = func(name string) []string {
			return []string{filepath.Join(sdk, ".venv/bin/python"), filepath.Join(dir, name+".py")}
		}
	case "typescript":
		modules := filepath.Join(dir, "node_modules")
		testkit.NoError(t, os.MkdirAll(filepath.Join(modules, "@assent-tx"), 0o700))
		for name, target := range map[string]string{"@assent-tx/sdk": "", "pg": "node_modules/pg", "zod": "node_modules/zod"} {
			testkit.NoError(t, os.Symlink(filepath.Join(sdk, target), filepath.Join(modules, name)))
		}
		command = func(name string) []string { return []string{"node", filepath.Join(dir, name+".mjs")} }
	case "java":
		classes := dir + ":" + strings.TrimSpace(string(testkit.Value(os.ReadFile(filepath.Join(sdk, "integration/target/classpath")))(t)))
		class := map[string]string{"client": "Client", "service": "Service"}
		compile := []string{"javac", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none", "-cp", classes}
		for _, name := range names {
			compile = append(compile, class[name]+".java")
		}
		runIn(t, dir, compile...)
		command = func(name string) []string {
			return []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classes, class[name]}
		}
	}
	return programs{service: command("service"), client: command("client")}
}

func runIn(t *testing.T, dir string, command ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, t.Output(), t.Output()
	testkit.NoError(t, cmd.Run())
}
