package cli

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"fleet/node/lib/testcheck"
	"fleet/scripts/upgrade"
)

var runReleased = flag.Bool("released", false, "run the CLI scripts of the last release")

// A correction is a line of a released script that intentionally no longer holds.
// The line is inverted, not skipped: an assertion must now fail, and a command must
// exit with the new code. A correction that is no longer needed fails the test.
type correction struct {
	script string
	line   int
	text   string // the released line
	exits  int    // the new exit code, if the line runs a command
	reason string // what was wrong; CHANGELOG.md tells users the same
}

// corrections apply to upgrade.Last. Empty the list when you pin a new release.
var corrections []correction

// remoteStderr lists, by script, the assertions on stderr that are kept because they
// check a remote program's output and not fleet's wording.
var remoteStderr = map[string][]string{
	"exec": {`stderr '^wrong$'`, `! stderr 'typed'`},
}

// TestReleasedScripts runs the CLI scripts of the last release against this tree.
// Exit codes, stdout and effects must be unchanged, except for corrections. Wording
// on stderr and in help is not compared. Line numbers in failures are those of the
// released script. Without -processes, it omits the scripts that this tree still has unchanged.
func TestReleasedScripts(t *testing.T) {
	if !*runReleased {
		t.Skip("pass -released to run the released scripts")
	}
	// Some scripts run an example from the manual, which must be the released one too.
	source := upgrade.Source(t, upgrade.Last, "docs", "node/cli/"+scriptDir)
	dir, docs := filepath.Join(source, "node/cli", scriptDir), filepath.Join(source, "docs")
	scripts := scriptsIn(t, dir)
	for _, c := range corrections {
		if !slices.Contains(scripts, filepath.Join(dir, c.script+".txtar")) {
			t.Errorf("stale correction: the release has no script %q", c.script)
		}
	}

	var selected []string
	for _, file := range scripts {
		archive := readScript(t, file)
		commands, err := promisedLines(scriptName(file), string(archive.Comment), corrections)
		testcheck.NoError(t, err)
		archive.Comment = []byte(strings.ReplaceAll(commands, "$DOCS", filepath.ToSlash(docs)))

		if *ownProcesses || !currentScriptCovers(t, scriptName(file), archive) {
			writeScript(t, file, archive)
			selected = append(selected, file)
		}
	}

	t.Logf("release %s has %d scripts, of which %d run", upgrade.Last, len(scripts), len(selected))
	if len(selected) > 0 {
		runScripts(t, selected)
	}
}

// currentScriptCovers reports whether this tree's script of the same name makes the same promises
// as a released one, so that running both would prove nothing more.
func currentScriptCovers(t *testing.T, name string, released *txtar.Archive) bool {
	file := filepath.Join(scriptDir, name+".txtar")
	if _, err := os.Stat(file); err != nil {
		return false
	}
	current := readScript(t, file)
	commands, err := promisedLines(name, string(current.Comment), nil)
	testcheck.NoError(t, err)

	sameCommands := slices.Equal(statementsOf(commands), statementsOf(string(released.Comment)))
	return sameCommands && reflect.DeepEqual(current.Files, released.Files)
}

// statementsOf returns the lines of a script that are neither blank nor comments.
func statementsOf(commands string) []string {
	return slices.DeleteFunc(strings.Split(commands, "\n"), func(line string) bool {
		return line == "" || strings.HasPrefix(line, "#")
	})
}

func TestCurrentScriptCovers(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(released *txtar.Archive)
		want   bool
	}{
		{"unchanged", func(*txtar.Archive) {}, true},
		{"another comment", func(a *txtar.Archive) { a.Comment = append(a.Comment, "# why\n"...) }, true},
		{"another check", func(a *txtar.Archive) { a.Comment = append(a.Comment, "stdout more\n"...) }, false},
		{"another file", func(a *txtar.Archive) { a.Files = append(a.Files, txtar.File{Name: "more"}) }, false},
	} {
		released := readScript(t, filepath.Join(scriptDir, "version.txtar"))
		commands, err := promisedLines("version", string(released.Comment), nil)
		testcheck.NoError(t, err)
		released.Comment = []byte(commands)
		c.change(released)

		if got := currentScriptCovers(t, "version", released); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
	if currentScriptCovers(t, "removed", new(txtar.Archive)) {
		t.Error("a script that was removed counts as covered")
	}
}

var (
	// scriptLine splits a line into conditions, negation, verb and arguments.
	scriptLine = regexp.MustCompile(`^((?:\[\S+\] +)*)(! +)?(\S*) *(.*)$`)
	asksHelp   = regexp.MustCompile(`\bfleet( [a-z-]+)* (--help|-h)$|\bfleet help\b`)
	stderrFile = regexp.MustCompile(`2> *([\w.]+)`)
)

// promisedLines rewrites the commands of a released script: it blanks the assertions
// on wording and inverts the corrected lines.
func promisedLines(script, commands string, list []correction) (string, error) {
	lines := strings.Split(commands, "\n")
	for _, c := range list {
		if c.script != script {
			continue
		}
		if c.line < 1 || c.line > len(lines) || lines[c.line-1] != c.text {
			return "", fmt.Errorf("stale correction: %s:%d is not %q", script, c.line, c.text)
		}
		inverted, err := c.invert()
		if err != nil {
			return "", fmt.Errorf("correction of %s:%d: %w", script, c.line, err)
		}
		lines[c.line-1] = inverted
	}
	wording := []string{"stderr"} // files that hold fleet's messages
	for _, m := range stderrFile.FindAllStringSubmatch(commands, -1) {
		wording = append(wording, m[1])
	}
	help := false // whether stdout holds help
	for i, line := range lines {
		m := scriptLine.FindStringSubmatch(line)
		verb, args := m[3], strings.Fields(m[4])
		drop := false
		switch verb {
		case "exec", "exits", "until":
			help = asksHelp.MatchString(line)
		case "stdout":
			drop = help
		case "stderr":
			drop = !slices.Contains(remoteStderr[script], line)
		case "grep":
			drop = slices.Contains(wording, args[len(args)-1])
		case "cmp", "cmpenv":
			drop = slices.Contains(wording, args[0]) || help && args[0] == "stdout"
		}
		if !drop {
			continue
		}
		if slices.ContainsFunc(list, func(c correction) bool { return c.script == script && c.line == i+1 }) {
			return "", fmt.Errorf("stale correction: %s:%d checks wording, which is not compared", script, i+1)
		}
		lines[i] = ""
	}
	return strings.Join(lines, "\n"), nil
}

// invert returns a line that fails whenever the released line passes.
func (c correction) invert() (string, error) {
	if c.reason == "" {
		return "", fmt.Errorf("%q needs a reason", c.text)
	}
	m := scriptLine.FindStringSubmatch(c.text)
	conditions, negated, verb, args := m[1], m[2] != "", m[3], m[4]
	code := "0"
	switch {
	case slices.Contains([]string{"stdout", "stderr", "grep", "cmp", "cmpenv", "exists"}, verb):
		if negated {
			return conditions + verb + " " + args, nil
		}
		return conditions + "! " + verb + " " + args, nil
	case verb == "exits":
		code, args, _ = strings.Cut(args, " ")
	case verb != "exec" || negated:
		return "", fmt.Errorf("cannot invert %q", c.text)
	}
	if code == strconv.Itoa(c.exits) {
		return "", fmt.Errorf("the released exit code is also %s", code)
	}
	return fmt.Sprintf("%sexits %d %s", conditions, c.exits, args), nil
}

func TestPromisedLines(t *testing.T) {
	const released = `exec fleet a
stdout A
[unix] ! stderr .
exits 2 sh -c 'fleet b 2>why >out'
grep B why
! grep B out
exec fleet run --help
stdout Usage
exec fleet exec web1 -- ls --version
stderr '^wrong$'
stdout C`
	got, err := promisedLines("exec", released, []correction{
		{"exec", 1, "exec fleet a", 1, "why"},
		{"exec", 2, "stdout A", 0, "why"},
		{"exec", 4, "exits 2 sh -c 'fleet b 2>why >out'", 0, "why"},
		{"exec", 6, "! grep B out", 0, "why"},
		{"other", 11, "stdout C", 0, "why"},
	})
	const want = `exits 1 fleet a
! stdout A

exits 0 sh -c 'fleet b 2>why >out'

grep B out
exec fleet run --help

exec fleet exec web1 -- ls --version
stderr '^wrong$'
stdout C`
	if got != want || err != nil {
		t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
	}
	for want, c := range map[string]correction{
		`exec:2 is not "stdout B"`: {"exec", 2, "stdout B", 0, "why"},
		"exec:99 is not":           {"exec", 99, "stdout A", 0, "why"},
		"needs a reason":           {"exec", 2, "stdout A", 0, ""},
		"exit code is also 0":      {"exec", 1, "exec fleet a", 0, "why"},
		"exec:8 checks wording":    {"exec", 8, "stdout Usage", 0, "why"},
	} {
		if _, err := promisedLines("exec", released, []correction{c}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", c, err, want)
		}
	}
}
