package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/lib/testcheck"
)

// succeedsElsewhere lists the commands that succeed in no script. Each names the test that
// runs it instead, and quotes the code that requires its success.
var succeedsElsewhere = map[string]struct{ file, test, code string }{
	// These need hosts of their own, or three days.
	"enroll":           {"../../scripts/lab/enroll_test.go", "TestEnroll", `s.expect(enrollLine("--inventory hosts.ini"), 0,`},
	"unenroll":         {"../../scripts/lab/newuser_test.go", "TestNewUser", `u.do("fleet unenroll host4 --ask-sudo", 0,`},
	"reboot":           {"../../scripts/lab/lifecycle_test.go", "TestDegradedBoot", `"fleet", "reboot", "late", "--yes").OK()`},
	"root-key replace": {"../../scripts/lab/recovery_test.go", "TestRecoveryLostKey", `d.on(4, 0, replace)`},

	// These need a fleet that is lost, a sink, or a fake service manager.
	"backup restore": {"restore_test.go", "TestRestoreWithKeys", `must("backup", "restore", file,`},
	"notify test":    {"notify_test.go", "TestNotify", `w.check(t, 0, ` + "`\"EventId\"`, ``" + `, "notify", "test", "hook"`},
	"uninstall":      {"uninstall_test.go", "TestUninstall", `w.succeeds(t, "uninstall", "--force", "--yes", "--purge")`},
}

// A script that only provokes errors would pass even if its command never worked.
func TestEveryCommandSucceeds(t *testing.T) {
	tree := commandTree(newWorld(t).Env)
	inScripts := map[string]bool{}
	for _, file := range scriptsIn(t, scriptDir) {
		for line := range strings.Lines(string(readScript(t, file).Comment)) {
			inScripts[successfulCommand(tree, line)] = true
		}
	}

	leaves(tree, nil, func(path []*cli.Command) {
		command := strings.Join(commandWords(path), " ")
		other, isListed := succeedsElsewhere[command]
		switch {
		case path[len(path)-1].Hidden:
		case inScripts[command] && isListed:
			t.Errorf("fleet %s succeeds in a script: remove it from succeedsElsewhere", command)
		case isListed:
			if !strings.Contains(codeOfTest(t, other.file, other.test), other.code) {
				t.Errorf("fleet %s: %s in %s does not contain %s: update succeedsElsewhere", command, other.test, other.file, other.code)
			}
		case !inScripts[command]:
			t.Errorf("fleet %s succeeds in no script: add \"exec fleet %[1]s ...\" to one, and check its output", command)
		}
	})
}

// A line counts only if it requires the exit code 0 from a command that does its real work.
func TestSuccessfulCommand(t *testing.T) {
	tree := commandTree(newWorld(t).Env)
	for line, want := range map[string]string{
		"exec fleet node ls -o json":       "node ls",
		"[unix] exits 0 fleet node ls":     "node ls",
		"exec fleet node list":             "node ls",
		"exec fleet run web1 -- ls --help": "run",

		"! exec fleet node ls":             "",
		"exits 1 fleet node ls":            "",
		"until web1 fleet node ls":         "",
		"# exec fleet node ls":             "",
		"exec echo fleet node ls":          "",
		"exec fleet node":                  "",
		"exec fleet node ls --help":        "",
		"exec fleet reboot web1 --dry-run": "",
	} {
		if got := successfulCommand(tree, line); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

// successfulCommand returns the command that must succeed for a line of a script to pass, or "".
func successfulCommand(tree []*cli.Command, line string) string {
	m := scriptLine.FindStringSubmatch(strings.TrimSpace(line))
	negated, statement := m[2] != "", m[3]+" "+m[4]
	statement = strings.Replace(statement, "exits 0 ", "exec ", 1)
	arguments, runsFleet := strings.CutPrefix(statement, "exec fleet ")
	if negated || !runsFleet {
		return ""
	}

	arguments, _, _ = strings.Cut(arguments, " -- ") // the rest belongs to another program
	words := strings.Fields(arguments)
	if slices.Contains(words, "--help") || slices.Contains(words, "--dry-run") {
		return ""
	}

	var path []*cli.Command
	for _, word := range words {
		i := slices.IndexFunc(tree, func(c *cli.Command) bool { return c.HasName(word) })
		if i < 0 {
			break
		}
		path = append(path, tree[i])
		tree = tree[i].Subcommands
	}
	if len(tree) > 0 { // only a noun
		return ""
	}
	return strings.Join(commandWords(path), " ")
}

// codeOfTest returns the source of a test, and of the functions in its file that it calls directly.
func codeOfTest(t *testing.T, file, test string) string {
	source, err := os.ReadFile(file)
	testcheck.NoError(t, err)
	positions := token.NewFileSet()
	parsed, err := parser.ParseFile(positions, file, source, parser.SkipObjectResolution)
	testcheck.NoError(t, err)

	functions := map[string]string{}
	for _, declaration := range parsed.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok {
			functions[f.Name.Name] = string(source[positions.Position(f.Pos()).Offset:positions.Position(f.End()).Offset])
		}
	}

	var code strings.Builder
	for name, text := range functions {
		if strings.Contains(functions[test], name+"(") { // this includes the test itself
			code.WriteString(text)
		}
	}
	return code.String()
}
