package cli

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"fleet/node/lib/testcheck"
)

// Every usage error exits with 64, including a typo in the script. Only the message shows that a
// command failed for the reason that the script means to test.
func TestUsageErrorsCheckTheirMessage(t *testing.T) {
	files, err := filepath.Glob(scriptDir + "/*.txtar")
	testcheck.NoError(t, err)
	if len(files) == 0 {
		t.Fatalf("no scripts in %s", scriptDir)
	}

	for _, file := range files {
		archive, err := txtar.ParseFile(file)
		testcheck.NoError(t, err)
		for _, line := range uncheckedUsageErrors(string(archive.Comment)) {
			t.Errorf("node/cli/%s:%d: follow \"exits 64\" with a check of its cause: stderr 'PATTERN'", file, line)
		}
	}
}

func TestUncheckedUsageErrors(t *testing.T) {
	for _, test := range []struct {
		name, script string
		want         []int
	}{
		{"checked", "exits 64 fleet a\nstderr 'requires a name'", nil},
		{"checked later", "exits 64 fleet a\n! stdout .\n# why\n\nstderr -count=1 name", nil},
		{"quote in the pattern", "exits 64 fleet a\nstderr 'it''s wrong' # why", nil},
		{"same condition", "[unix] exits 64 fleet a\n[unix] stderr name", nil},
		{"other exit code", "exits 1 fleet a", nil},

		{"no check", "exec fleet a\nexits 64 fleet b", []int{2}},
		{"conditional command", "[unix] exits 64 fleet a", []int{1}},
		{"indented command", "  exits  64 fleet a", []int{1}},
		{"check of the next usage error", "exits 64 fleet a\nexits 64 fleet b\nstderr name", []int{1}},
		{"check of the next program", "exits 64 fleet a\n! exec fleet b\nstderr name", []int{1}},
		{"check of a background program", "exits 64 fleet a\nwait b\nstderr name", []int{1}},
		{"negative check", "exits 64 fleet a\n! stderr name", []int{1}},
		{"conditional check", "exits 64 fleet a\n[debian] stderr name", []int{1}},
		{"check of stdout", "exits 64 fleet a\nstdout name", []int{1}},
		{"comment", "exits 64 fleet a\n# stderr name", []int{1}},
		{"any text", "exits 64 fleet a\nstderr .", []int{1}},
		{"any error", "exits 64 fleet a\nstderr '^error: '", []int{1}},
		{"any hint", "exits 64 fleet a\nstderr -count=1 '--help'", []int{1}},
	} {
		if got := uncheckedUsageErrors(test.script); !slices.Equal(got, test.want) {
			t.Errorf("%s: got lines %v, want %v", test.name, got, test.want)
		}
	}
}

// A statement is a line of a script.
type statement struct {
	conditions string
	negated    bool
	verb, args string
}

// uncheckedUsageErrors returns the numbers of the "exits 64" lines whose message is not checked.
func uncheckedUsageErrors(script string) (lines []int) {
	var statements []statement
	for line := range strings.Lines(script) {
		m := scriptLine.FindStringSubmatch(strings.TrimSpace(line))
		statements = append(statements, statement{conditions: m[1], negated: m[2] != "", verb: m[3], args: m[4]})
	}

	for i, s := range statements {
		isUsageError := s.verb == "exits" && strings.HasPrefix(s.args, "64 ")
		if isUsageError && !checksMessage(s, statements[i+1:]) {
			lines = append(lines, i+1)
		}
	}
	return lines
}

// checksMessage reports whether the statements after a command require a specific message from it.
func checksMessage(command statement, following []statement) bool {
	for _, s := range following {
		switch s.verb {
		case "exec", "exits", "until", "wait": // these replace stderr
			return false
		case "stderr":
			runsWithCommand := s.conditions == "" || s.conditions == command.conditions
			if runsWithCommand && !s.negated && isSpecific(s.args) {
				return true
			}
		}
	}
	return false
}

// anyUsageError has the text that usage errors share, whatever their cause.
const anyUsageError = "error: ?\nhint:  see fleet ? --help\n"

// stderrPattern finds the pattern, quoted or bare, in the arguments of stderr.
var stderrPattern = regexp.MustCompile(`^(?:-count=\d+ +)?(?:'((?:[^']|'')*)'|(\S+))`)

// isSpecific reports whether the arguments of stderr tell one usage error from another.
func isSpecific(args string) bool {
	m := stderrPattern.FindStringSubmatch(args)
	if m == nil {
		return false
	}

	quoted, bare := m[1], m[2]
	matchesAny, err := regexp.MatchString("(?m)"+quoted+bare, anyUsageError)
	return err == nil && !matchesAny
}
