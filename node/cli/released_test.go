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

// An intendedBreak is a line of a released script that intentionally no longer holds.
// The line is inverted, not skipped: an assertion must now fail, and a command must
// exit with the new code. A break that is no longer needed fails the test.
type intendedBreak struct {
	script string
	line   int
	text   string // the released line
	exits  int    // the new exit code, if the line runs a command
	reason string // CHANGELOG.md tells users the same
}

// intendedBreaks apply to upgrade.Last. Empty the list when you pin a new release.
var intendedBreaks = []intendedBreak{
	{"apply-runbooks", 48, "exec fleet import hold.json ec2.json --to imported", 2, partialImport},
	{"apply-sources", 58, "exits 64 fleet apply site --wait -o json", 2, "apply can wait with any form of output"},
	{"import", 3, "exec fleet import prod.env aws.json --prefix /app --to infra", 2, partialImport},
	{"import", 18, "exec fleet import shared.json nameless.json prod.env --to clean", 2, partialImport},
	{"import-secrets", 2, "exec fleet import values.json --to infra", 2, partialImport},
	{"import-secrets", 8, "exec fleet import - metadata.json --secrets --to infra", 2, partialImport},
	{"import-secrets", 25, "exec fleet import values.json --secrets", 2, partialImport},
	{"param-flat", 42, "exec fleet run node01 --document pflatsecret", 5, maskedOutput},
	{"param-flat", 43, "stdout '^c4n4ry c4n4ry$'", 0, maskedOutput},
	{"param-put", 15, "exits 1 fleet param put /pput/url http://b --if-version -1", 64, "a negative version is refused"},
	{"roles-commands", 37, "exec fleet run 'node*!node02' --dry-run -- true", 2, forbiddenHosts},
	{"roles-commands", 41, "exec fleet run @some --dry-run -- true", 2, forbiddenHosts},
	{"roles-commands", 55, "exec fleet node label 'node*' tier=1", 2, forbiddenHosts},
	{"run", 43, "exec fleet run node[01-02] -- cat", 64, unsentInput},
	{"run-stored", 22, "exits 1 fleet run node01 --document '' --dry-run", 64, emptyValue},
	{"runbook-rm", 26, "exits 1 fleet runbook rm --stop rrm-clean ''", 64, emptyValue},
	{"state-going-back", 12, `! grep 'out\nout' log`, 0, "a host stays drained after a failed change"},
}

// The reasons of several breaks.
const (
	partialImport  = "an import that leaves something out exits with 2"
	forbiddenHosts = "a command exits with 2 if roles forbid some of its hosts"
	unsentInput    = "unsent stdin is refused"
	emptyValue     = "an empty value is refused"
	maskedOutput   = "known secrets are masked in output"
)

// upgradeSteps are the edits that CHANGELOG.md asks for, by script of upgrade.Last: each text, and then its
// replacement. With them, a script must work as before. Empty the list when you pin a new release.
var upgradeSteps = map[string][]string{
	"audit-details": {"run node02 --credential web --", "run node02 --user root --credential web --"},
	"audit-export":  {"--role viewer", "--role auditor"},
	"cp-delete": {
		"--exclude '*.", "--exclude-files '*.",
		"--exclude 'n", "--exclude-hosts 'n",
		"--exclude @", "--exclude-hosts @",
		"--exclude ndoe", "--exclude-hosts ndoe",
	},
	"roles-commands": {
		"role!=x", "role?!=x",
		"deployer.key\nexits 4 fleet run --all", "deployer.key\nexits 4 fleet run --all --user root",
		"255 fleet exec node02", "255 fleet exec root@node02",
	},
	"run": {
		"--detach -- true; done", "--detach -- true </dev/null; done",
		"--env FROM_HERE", "--env FROM_HERE=$FROM_HERE",
	},
	"bundle-other-fleet": {
		"--request own.req", "--request own.req --allow file:$APTROOT/mirror",
		"--request annex.req", "--request annex.req --allow file:$APTROOT/mirror",
	},
	"patch-saved-scripts": {
		"\nexists health-ran after-ran", "\nexists after-ran", // a health script runs only once the after script has passed
		"patch install --all --after pass --yes", "node release node01 --after pass --health pass",
	},
	"import-account": {"--account no-secret.json", "--type String --account no-secret.json"},
	"import-secrets": {"/fimp/env --to env\n", "/fimp/env --to env --type String\n"},
	"state-failed-release": { // let the host return to service before its association is removed
		"exec fleet state rm app", "until '(?s)in sync.*failed.*in sync.*failed' fleet state history app node01\nexec fleet state rm app",
	},
	"session-recording-labels": {"srlquiet!=yes", "srlquiet?!=yes"},
}

// oldDefaults are the flags with which CHANGELOG.md says that commands behave as in upgrade.Last. Empty the
// list when you pin a new release.
var oldDefaults = map[string]string{
	"apply": "--strict=false --wait=false --no-skip=false",
	"diff":  "--no-skip=false",

	"(param|document|package|baseline) rm": "--force",

	"(role|window|state|notify|sso|target|freeze) put":                   "--replace",
	"(backup schedule|session recording|param grant|hardening \\w+) put": "--replace",
}

// withOldDefaults adds oldDefaults to the commands of a script, except to those that expect a usage error.
func withOldDefaults(commands string) string {
	lines := strings.Split(commands, "\n")
	for command, flags := range oldDefaults {
		pattern := regexp.MustCompile(`\bfleet ` + command + ` `)
		for i, line := range lines {
			verb, args := splitLine(line)
			if verb == "exec" || (verb == "exits" && args[0] != "64") {
				lines[i] = pattern.ReplaceAllString(line, "${0}"+flags+" ")
			}
		}
	}
	return strings.Join(lines, "\n")
}

// retiredScripts are the scripts of upgrade.Last whose whole subject is a default that has changed, with
// the reason. Empty the list when you pin a new release.
var retiredScripts = map[string]string{
	"run-args":             "fleet no longer guesses how to read the words of a command",
	"run-redirected":       unsentInput,
	"run-redirected-typed": unsentInput,
}

// changedWaits pairs what scripts of upgrade.Last wait for with what happens now. Unlike an assertion,
// a wait cannot be dropped or inverted. Empty the list when you pin a new release.
var changedWaits = strings.NewReplacer(
	"quorum +reached", "quorum +reachable",
	"'is draining hosts for a rollout' fleet state rm app --dry-run", "'association app' fleet node show node01",
	"'^hosts: 1 compliant' fleet patch status", "'^1 of 1 host is patched' fleet patch status",
	"'^18$' sh -c 'wc -l <log", "'^17$' sh -c 'wc -l <log", // see the break of state-going-back
)

// remoteStderr lists, by script, the assertions on stderr that are kept because they
// check a remote program's output and not fleet's wording.
var remoteStderr = map[string][]string{
	"exec": {`stderr '^wrong$'`, `! stderr 'typed'`},
}

// TestReleasedScripts runs the CLI scripts of the last release against this tree.
//
// Exit codes and effects on files must be unchanged, except as listed above. What fleet prints is
// compared only if it is JSON, CSV, YAML, a list of names, a remote command's output or a stored value.
//
// Line numbers in failures are those of the released script. Without -processes, the test omits the
// scripts whose promises this tree's own scripts still check.
func TestReleasedScripts(t *testing.T) {
	if !*runReleased {
		t.Skip("pass -released to run the released scripts")
	}
	// Some scripts run an example from the manual, which must be the released one too.
	source := upgrade.Source(t, upgrade.Last, "docs", "node/cli/"+scriptDir)
	dir, docs := filepath.Join(source, "node/cli", scriptDir), filepath.Join(source, "docs")
	scripts := scriptsIn(t, dir)
	for _, b := range intendedBreaks {
		if !slices.Contains(scripts, filepath.Join(dir, b.script+".txtar")) {
			t.Errorf("stale break: the release has no script %q", b.script)
		}
	}

	for name := range retiredScripts {
		if !slices.Contains(scripts, filepath.Join(dir, name+".txtar")) {
			t.Errorf("the release has no script %q to retire", name)
		}
	}

	var selected []string
	for _, file := range scripts {
		if retiredScripts[scriptName(file)] != "" {
			continue
		}
		archive := readScript(t, file)
		upgraded := strings.NewReplacer(upgradeSteps[scriptName(file)]...).Replace(string(archive.Comment))
		commands, err := promisedLines(scriptName(file), upgraded, intendedBreaks)
		testcheck.NoError(t, err)
		archive.Comment = []byte(strings.ReplaceAll(commands, "$DOCS", filepath.ToSlash(docs)))

		if *ownProcesses || !currentScriptCovers(t, scriptName(file), archive) {
			archive.Comment = []byte(withOldDefaults(string(archive.Comment)))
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

	runsFleet = regexp.MustCompile(`(^|[\s'"(;|&])fleet( |$)`)
	asksHelp  = regexp.MustCompile(`\bfleet( [a-z-]+)* (--help|-h)$|\bfleet help\b`)

	// asksData matches the commands whose stdout is promised.
	asksData = regexp.MustCompile(strings.Join([]string{
		`\s(-o|--output)[ =]?(json|csv|yaml|name)`,
		`\bfleet (run|exec|ssh|command (output|attach|rerun)|session (start|replay))\b`, // remote output
		`\bfleet (param get|audit export)\b|\s--content\b`,                              // stored values
	}, "|"))

	redirection = regexp.MustCompile(`(2?)>>? *([\w./-]+)`)
	background  = regexp.MustCompile(` &(\w+)&$`)
)

// promisedLines rewrites the commands of a released script: it blanks the assertions on tables and
// prose, and inverts the lines of the intended breaks.
func promisedLines(script, commands string, breaks []intendedBreak) (string, error) {
	lines := strings.Split(commands, "\n")
	promised := make([]string, len(lines))
	prose := proseOutputs{"stderr": true}
	for i, line := range lines {
		if prose.checkedBy(line) && !slices.Contains(remoteStderr[script], line) {
			continue
		}
		prose.follow(line)

		promised[i] = line
		if verb, _ := splitLine(line); verb == "until" {
			promised[i] = changedWaits.Replace(line)
		}
	}

	for _, b := range breaks {
		if b.script != script {
			continue
		}
		if b.line < 1 || b.line > len(lines) || lines[b.line-1] != b.text {
			return "", fmt.Errorf("stale break: %s:%d is not %q", script, b.line, b.text)
		}
		if promised[b.line-1] == "" {
			return "", fmt.Errorf("stale break: %s:%d checks wording, which is not compared", script, b.line)
		}

		inverted, err := b.invert()
		if err != nil {
			return "", fmt.Errorf("break of %s:%d: %w", script, b.line, err)
		}
		promised[b.line-1] = inverted
	}
	return strings.Join(promised, "\n"), nil
}

// splitLine returns the verb and the arguments of a script's line.
func splitLine(line string) (verb string, args []string) {
	m := scriptLine.FindStringSubmatch(line)
	return m[3], strings.Fields(m[4])
}

// proseOutputs records which outputs of a script currently hold fleet's tables or prose. A key is
// "stdout", "stderr", a file name, or "&" and the name of a background command.
type proseOutputs map[string]bool

func (p proseOutputs) includeAny(names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return p[name] })
}

// checkedBy reports whether a line is an assertion on prose.
func (p proseOutputs) checkedBy(line string) bool {
	switch verb, args := splitLine(line); verb {
	case "stdout", "stderr":
		return p[verb]
	case "ttyout":
		return true
	case "grep":
		return p[args[len(args)-1]]
	case "cmp", "cmpenv":
		return p.includeAny(args)
	}
	return false
}

// follow records what a line writes.
func (p proseOutputs) follow(line string) {
	switch verb, args := splitLine(line); verb {
	case "exec", "exits", "until":
		p.followCommand(line, args)
	case "wait":
		p["stdout"] = len(args) == 0 || p["&"+args[0]]
	case "cp":
		p[args[len(args)-1]] = p[args[0]]
	}
}

func (p proseOutputs) followCommand(line string, args []string) {
	printsProse := p.includeAny(args) // as in "cat FILE"
	if runsFleet.MatchString(line) {
		printsProse = asksHelp.MatchString(line) || !asksData.MatchString(line)
	}

	p["stdout"] = printsProse
	if m := background.FindStringSubmatch(line); m != nil {
		p["&"+m[1]] = printsProse
	}
	for _, m := range redirection.FindAllStringSubmatch(line, -1) {
		isStderr, file := m[1] != "", m[2]
		p[file] = printsProse || isStderr
	}
}

// invert returns a line that fails whenever the released line passes.
func (b intendedBreak) invert() (string, error) {
	if b.reason == "" {
		return "", fmt.Errorf("%q needs a reason", b.text)
	}
	m := scriptLine.FindStringSubmatch(b.text)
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
		return "", fmt.Errorf("cannot invert %q", b.text)
	}
	if code == strconv.Itoa(b.exits) {
		return "", fmt.Errorf("the released exit code is also %s", code)
	}
	return fmt.Sprintf("%sexits %d %s", conditions, b.exits, args), nil
}

func TestPromisedLines(t *testing.T) {
	// Each line of a released script is paired with whether it is kept.
	script := []struct {
		line string
		kept bool
	}{
		{"exec fleet node ls", true},
		{"stdout NAME", false},
		{"[unix] ! stderr .", false},
		{"cp stdout table", true},
		{"exec cat table", true},
		{"stdout NAME", false},

		{"exec fleet node ls -o json", true},
		{"stdout Name", true},
		{"cmp stdout table", false},
		{"exits 2 sh -c 'fleet node ls -o csv 2>why >out'", true},
		{"grep error why", false},
		{"! grep error out", true},

		{"exec fleet run --help", true},
		{"stdout Usage", false},
		{"exec fleet exec web1 -- ls --version", true},
		{"stdout coreutils", true},
		{"stderr '^wrong$'", true},
		{"exec fleet param get /a", true},
		{"stdout value", true},
		{"exec cat written", true},
		{"stdout content", true},

		{"exec fleet run web1 -- date &remote&", true},
		{"exec fleet status &local&", true},
		{"wait remote", true},
		{"stdout UTC", true},
		{"wait local", true},
		{"stdout quorum", false},
	}
	var lines []string
	for _, s := range script {
		lines = append(lines, s.line)
	}

	got, err := promisedLines("exec", strings.Join(lines, "\n"), nil)
	testcheck.NoError(t, err)

	for i, line := range strings.Split(got, "\n") {
		if kept := line == script[i].line; kept != script[i].kept {
			t.Errorf("line %d, %q: got kept %t, want %t", i+1, script[i].line, kept, script[i].kept)
		}
	}
}

func TestIntendedBreaks(t *testing.T) {
	const released = `exec fleet a -o json
stdout A
exits 2 fleet b
stdout B
! grep C file`

	got, err := promisedLines("s", released, []intendedBreak{
		{"s", 1, "exec fleet a -o json", 1, "why"},
		{"s", 2, "stdout A", 0, "why"},
		{"s", 3, "exits 2 fleet b", 0, "why"},
		{"s", 5, "! grep C file", 0, "why"},
		{"other", 4, "stdout D", 0, "why"},
	})
	const want = `exits 1 fleet a -o json
! stdout A
exits 0 fleet b

grep C file`
	if got != want || err != nil {
		t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
	}

	for want, b := range map[string]intendedBreak{
		`s:2 is not "stdout B"`: {"s", 2, "stdout B", 0, "why"},
		"s:99 is not":           {"s", 99, "stdout A", 0, "why"},
		"needs a reason":        {"s", 2, "stdout A", 0, ""},
		"exit code is also 0":   {"s", 1, "exec fleet a -o json", 0, "why"},
		"s:4 checks wording":    {"s", 4, "stdout B", 0, "why"},
	} {
		if _, err := promisedLines("s", released, []intendedBreak{b}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", b, err, want)
		}
	}
}
