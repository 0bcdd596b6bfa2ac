//go:build deep

package sdks

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// quickJVM turns off the optimizing compiler, which only slows a short run down.
const quickJVM = "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1"

// clientRecipe says how to build and run a language's program in testdata/generated.
type clientRecipe struct {
	generator string // of openapi-generator
	build     string // a shell script that finds the generated code in the directory "client"
	run       []string
}

var clientRecipes = map[string]clientRecipe{
	"java": {
		generator: "java",
		build: `mvn --batch-mode --quiet --file client/pom.xml org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies \
				-DincludeScope=compile -DoutputDirectory="$PWD/libs"
			javac -nowarn -proc:none -encoding UTF-8 -d classes -cp 'libs/*' -sourcepath client/src/main/java Main.java`,
		run: []string{"java", "-cp", "classes:libs/*", "Main"},
	},
	"python": {
		generator: "python",
		build: `python3 -m venv venv
			venv/bin/pip install --quiet --disable-pip-version-check --no-compile -c constraints.txt -r client/requirements.txt`,
		run: []string{"env", "PYTHONPATH=client", "venv/bin/python", "main.py"},
	},
	"typescript": {
		generator: "typescript-fetch",
		build: `npm install --no-audit --no-fund --no-update-notifier --ignore-scripts
			node_modules/.bin/tsc --strict --skipLibCheck --target es2022 --module commonjs --outDir out main.ts`,
		run: []string{"node", "out/main.js"},
	},
}

var generatorExample = regexp.MustCompile("(?s)\n## Generated clients\n[^#]*?```sh\n(.*?)```")

// generatorCommand returns the manual's commands, which also pin the generator's version.
func generatorCommand(t *testing.T) string {
	t.Helper()
	const page = "../../../../docs/reference/api.md"
	match := generatorExample.FindSubmatch(testkit.Value(os.ReadFile(page))(t))
	if match == nil {
		t.Fatalf("%s has no command that generates a client", page)
	}
	return string(match[1])
}

// generatedClient is a program that has been built with a generated client.
type generatedClient struct {
	dir     string
	command []string
}

func generateClient(t *testing.T, language string) generatedClient {
	t.Helper()
	recipe, dir := clientRecipes[language], t.TempDir()
	testkit.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join("testdata", "generated", language))))
	testkit.NoError(t, os.CopyFS(filepath.Join(dir, "api"), os.DirFS("../../../../api")))
	script := filepath.Join(dir, "build.sh")
	testkit.NoError(t, os.WriteFile(script, []byte("#!/bin/sh\nset -eu\n"+generatorCommand(t)+recipe.build+"\n"), 0o700))
	// The generator names each of the hundreds of files that it writes, unless it is told otherwise.
	runScriptAt(t, script, []string{"GENERATOR=" + recipe.generator, quickJVM + " -Dlog.level=warn"})
	return generatedClient{dir: dir, command: recipe.run}
}

// output runs the program, and returns what it prints.
func (c generatedClient) output(t *testing.T, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	p := localserver.Process{Dir: c.dir, Env: []string{quickJVM}}
	cmd := p.Cmd(ctx, slices.Concat(c.command, args)...)
	cmd.Stderr, cmd.WaitDelay = t.Output(), 30*time.Second
	return strings.TrimSpace(string(testkit.Value(cmd.Output())(t)))
}
