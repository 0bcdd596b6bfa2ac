package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/config"
)

// commandText returns the text of a concatenation, with "x" for each part that is not a literal.
func commandText(e ast.Node) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return commandText(e.X) + commandText(e.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	}
	return "x"
}

func TestAdvisedCommandsParse(t *testing.T) {
	files, err := filepath.Glob("../../internal/node/findings/*.go")
	if err != nil {
		t.Fatal(err)
	}
	var commands []string
	for _, name := range slices.DeleteFunc(files, func(name string) bool {
		return strings.HasSuffix(name, "_test.go") || filepath.Base(name) == "advice.go"
	}) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			text, found := strings.CutPrefix(commandText(n), "assent ")
			if found {
				commands = append(commands, text)
			}
			return !found
		})
	}
	if len(commands) < 20 {
		t.Fatalf("found only %d commands", len(commands))
	}
	placeholders := strings.NewReplacer("OUTCOME", "committed", "RUN_OR_DROP", "run", "FILE", "advice_test.go", "FOLDER", ".", "%d", "1", "-second N", "-second 1", " --help", "",
		"--url x", "--url http://127.0.0.1:7070")
	for _, command := range commands {
		args := strings.Fields(placeholders.Replace(command))
		cmd, err := kong.New(&cli{Agent: agentCmd{Databases: agentCommands(databases)}}, config.Flags(databases...), config.Groups, withoutOtherCommands(args))
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(command, " --help") { // needs no arguments
			var traced *kong.Context
			if traced, err = kong.Trace(cmd, args); err == nil {
				err = traced.Error
			}
		} else {
			_, err = cmd.Parse(args)
		}
		if err != nil {
			t.Errorf("assent %s: %v", command, err)
		}
	}
}
