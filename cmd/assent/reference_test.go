package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/text/input"
)

var updateReference = flag.Bool("update", false, "rewrite docs/reference/commands.md")

const (
	referencePage    = "../../docs/reference/commands.md"
	referenceCommand = "go test ./cmd/assent -run TestCommandReference -update"

	// A flag that is defined identically by at least this many commands is described once.
	minSharingCommands = 5
)

const referenceIntro = `# Commands

<!-- Generated from the commands' definitions. Do not edit; run: ` + referenceCommand + ` -->

This page lists every command of ` + "`assent`" + ` with its flags, defaults, environment variables and keys in the settings file.
[Settings](settings.md) explains how these sources are read and combined.
`

func TestCommandReference(t *testing.T) {
	page := commandReference(t)
	if *updateReference {
		if err := os.WriteFile(referencePage, []byte(page), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	stored, err := os.ReadFile(referencePage)
	if err != nil {
		t.Fatal(err)
	}
	if string(stored) != page {
		t.Errorf("docs/reference/commands.md is stale; run: %s", referenceCommand)
	}
}

func TestReferenceIgnoresEnvironment(t *testing.T) {
	want := commandReference(t)
	t.Setenv("ASSENT_DATA", "")
	t.Setenv("ASSENT_MAX_KEYS", "7")
	t.Setenv("ASSENT_ENDPOINTS", "http://127.0.0.1:1")
	t.Setenv("HOME", t.TempDir())
	if commandReference(t) != want {
		t.Error("the command reference depends on the environment")
	}
}

// commandReference renders the page from the parser's model.
func commandReference(t *testing.T) string {
	t.Helper()
	// config.Flags removes blank variables from the model, so they must not be set while it is built.
	for _, entry := range os.Environ() {
		if name, value, _ := strings.Cut(entry, "="); name != "" && input.Blank(value) {
			t.Setenv(name, value) // restores it after the test
			if err := os.Unsetenv(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	parser, err := kong.New(&cli{Agent: agentCmd{Databases: agentCommands(databases)}},
		kong.Name("assent"), config.Flags(databases...), config.Groups)
	if err != nil {
		t.Fatal(err)
	}
	commands := visibleCommands(parser.Model.Node)
	shared := sharedFlags(commands)

	var page strings.Builder
	fmt.Fprintf(&page, "%s\n```text\n%s\n```\n", referenceIntro, description+"\n\n"+conventions)
	page.WriteString("\n| command | purpose |\n|---|---|\n")
	for _, c := range commands {
		name := commandName(c)
		fmt.Fprintf(&page, "| [`%s`](#%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), markdownText(c.Help))
	}
	page.WriteString("\n## Shared flags\n\nEach command below names the shared flags that it accepts.\n")
	writeFlagTable(&page, shared, nil)
	for _, c := range commands {
		writeCommand(&page, c, shared, fileKeys(t, c))
	}
	return page.String()
}

// visibleCommands returns the commands below node that can be run, in the order of --help.
func visibleCommands(node *kong.Node) (commands []*kong.Node) {
	for _, c := range node.Children {
		switch {
		case c.Hidden:
		case c.Leaf():
			commands = append(commands, c)
		default:
			commands = append(commands, visibleCommands(c)...)
		}
	}
	return commands
}

func commandName(c *kong.Node) string {
	if c.Parent == nil {
		return c.Name
	}
	return commandName(c.Parent) + " " + c.Name
}

// visibleFlags returns the flags of a command, including inherited ones, without --help.
func visibleFlags(c *kong.Node) []*kong.Flag {
	return slices.DeleteFunc(slices.Concat(c.AllFlags(true)...), func(f *kong.Flag) bool { return f.Name == "help" })
}

// sharedFlags returns the flags that many commands define identically, at most one for each name.
func sharedFlags(commands []*kong.Node) (shared []*kong.Flag) {
	uses := map[string]int{}
	for _, c := range commands {
		for _, f := range visibleFlags(c) {
			uses[flagCells(f)]++
		}
	}
	for _, c := range commands {
		for _, f := range visibleFlags(c) {
			if uses[flagCells(f)] >= minSharingCommands && !slices.ContainsFunc(shared, func(s *kong.Flag) bool { return s.Name == f.Name }) {
				shared = append(shared, f)
			}
		}
	}
	return shared
}

// fileKeys maps the flags of a command to their keys in the settings file. It is nil if the command has none.
func fileKeys(t *testing.T, c *kong.Node) map[string]string {
	t.Helper()
	keys := map[string]string{}
	if commandName(c) == "assent serve" {
		for _, f := range c.Flags {
			keys[f.Name] = f.Name
		}
		delete(keys, "config")
		return keys
	}
	for _, kind := range databases {
		if commandName(c) != "assent agent "+kind.Name {
			continue
		}
		// An agent in the coordinator's process has only the flags of agent.Settings.
		parser, err := kong.New(&agent.Settings{Database: kind.Settings()}, config.Flags(kind), config.Groups)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range parser.Model.Flags {
			keys[f.Name] = "agents[]." + kind.Name + "." + f.Name
		}
		return keys
	}
	return nil
}

func writeCommand(page *strings.Builder, c *kong.Node, shared []*kong.Flag, keys map[string]string) {
	fmt.Fprintf(page, "\n## %s\n\n%s\n", commandName(c), markdownText(c.Help))
	if c.Parent.DefaultCmd == c {
		fmt.Fprintf(page, "This is the default command of `%s`.\n", commandName(c.Parent))
	}
	if len(c.Aliases) > 0 {
		fmt.Fprintf(page, "Aliases: %s.\n", codeList(c.Aliases...))
	}
	if detail := strings.TrimSpace(c.Detail); detail != "" {
		fmt.Fprintf(page, "\n```text\n%s\n```\n", detail)
	}
	if len(c.Positional) > 0 {
		page.WriteString("\n| argument | description |\n|---|---|\n")
		for _, p := range c.Positional {
			fmt.Fprintf(page, "| %s | %s |\n", codeList(p.Summary()), valueHelp(p))
		}
	}

	var sharedNames []string
	titles := []string{""} // flags without a group come first
	groups := map[string][]*kong.Flag{}
	for _, f := range visibleFlags(c) {
		if keys == nil && slices.ContainsFunc(shared, func(s *kong.Flag) bool { return flagCells(s) == flagCells(f) }) {
			sharedNames = append(sharedNames, "--"+f.Name)
			continue
		}
		title := ""
		if f.Group != nil {
			title = f.Group.Title
		}
		if !slices.Contains(titles, title) {
			titles = append(titles, title)
		}
		groups[title] = append(groups[title], f)
	}
	if len(sharedNames) > 0 {
		fmt.Fprintf(page, "\n[Shared flags](#shared-flags): %s.\n", codeList(sharedNames...))
	}
	for _, title := range titles {
		if title != "" {
			fmt.Fprintf(page, "\n### %s\n", markdownText(title))
		}
		writeFlagTable(page, groups[title], keys)
	}
}

// writeFlagTable writes one row for each flag. The table has a column of file keys unless keys is nil.
func writeFlagTable(page *strings.Builder, flags []*kong.Flag, keys map[string]string) {
	switch {
	case len(flags) == 0:
		return
	case keys == nil:
		page.WriteString("\n| flag | description | default | variable |\n|---|---|---|---|\n")
	default:
		page.WriteString("\n| flag | description | default | variable | file key |\n|---|---|---|---|---|\n")
	}
	for _, f := range flags {
		page.WriteString(flagCells(f))
		if keys != nil {
			fmt.Fprintf(page, " %s |", codeList(keys[f.Name]))
		}
		page.WriteString("\n")
	}
}

// flagCells renders the cells that every table of flags has. Flags with equal cells count as the same flag.
func flagCells(f *kong.Flag) string {
	names := []string{"--" + f.Name}
	if f.PlaceHolder != "" && !f.IsBool() {
		names[0] += " " + f.PlaceHolder
	}
	if f.Short != 0 {
		names = append(names, "-"+string(f.Short))
	}
	for _, alias := range f.Aliases {
		names = append(names, "--"+alias)
	}
	byDefault := codeList(f.Default)
	if f.Required {
		byDefault = "required"
	}
	return fmt.Sprintf("| %s | %s | %s | %s |", codeList(names...), valueHelp(f.Value), byDefault, codeList(f.Envs...))
}

// valueHelp returns the help text, followed by the allowed values unless the text already names them all.
func valueHelp(v *kong.Value) string {
	help := markdownText(v.Help)
	if slices.ContainsFunc(v.EnumSlice(), func(value string) bool { return !strings.Contains(v.Help, value) }) {
		help += " One of " + codeList(v.EnumSlice()...) + "."
	}
	return help
}

// markdownText escapes plain text for a paragraph or a table cell.
func markdownText(text string) string {
	return strings.NewReplacer(`\`, `\\`, "|", `\|`, "*", `\*`, "<", `\<`, "[", `\[`, "$", `\$`, "\n", " ").Replace(text)
}

// codeList renders the non-empty values as code spans for a table cell.
func codeList(values ...string) string {
	var spans []string
	for _, v := range values {
		if v != "" {
			spans = append(spans, "`"+strings.ReplaceAll(v, "|", `\|`)+"`")
		}
	}
	return strings.Join(spans, ", ")
}
