package lab_test

// This file parses the examples of a user page and compares their output;
// manual_test.go runs them. In a console block:
//
//	$ COMMAND             runs as root on ctl1, and must exit with 0
//	web1# COMMAND         runs on that host; a final \ continues the line
//	$ COMMAND  # exit 2   must exit with 2
//	any other line        must be a whole line of the output, in this order
//
// Commands run on a terminal, where testdata/terminal.py answers their questions. One that prints
// something must have output on the page.
//
// Runs of spaces are ignored and "..." matches any text. IDs, digests, keys, times,
// durations and IPv4 addresses match by their form. Elsewhere on the page:
//
//	```yaml title="FILE"        writes FILE on ctl1; "web1:FILE" on that host
//	<!-- setup: $ COMMAND -->   runs a command that readers do not see
//	<!-- varies: WORD... -->    in the next block's output, each of these words stands for any word
//	<!-- varies: NUMBERS -->    in the next block's output, each number stands for any number
//	<!-- future: YEAR... -->    from here on, the test types these years as 28 years later, which have the same weekdays
//	<!-- run by: TestName -->   another test runs the next block
//	<!-- not run: REASON -->    the next block cannot run in the lab

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// maxNotRun limits the blocks marked "not run" in the whole manual.
const maxNotRun = 5

// manualStep is a command to run or, if file is set, a file to write.
type manualStep struct {
	line       int
	host, file string
	text       string   // the command, or the content of the file
	output     []string // expected lines
	varies     []string // words of the output that differ between runs
	code       int      // expected exit code
	hidden     bool     // readers do not see it
}

type manualPage struct {
	name, path string
	steps      []manualStep
	notRun     int
	runBy      []string // tests that run blocks of this page themselves
	problems   []string // "LINE: what is wrong"
}

var (
	fenceLine   = regexp.MustCompile("^( *)(```+)(\\w*)(?: +title=\"(?:(\\w+):)?([^\"]+)\")?")
	directive   = regexp.MustCompile(`^\s*<!-- (setup|varies|future|not run|run by): (.+?) -->\s*$`)
	promptLine  = regexp.MustCompile(`^(?:\$|([a-z]+\d+)#) (.+)`)
	exitComment = regexp.MustCompile(`\s# exit (\d+)$`)
	fleetLine   = regexp.MustCompile(`^\s*(?:\$ |\w*# )?(?:sudo )?fleet [a-z]`)
)

func parseManualPage(text string) (p manualPage) {
	lines := strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	exempt := false     // the next block is not run here
	var varies []string // for the next block
	var future []string // years
	for i := 0; i < len(lines); i++ {
		line := lines[i]
		if m := directive.FindStringSubmatch(line); m != nil {
			switch m[1] {
			case "setup":
				if !promptLine.MatchString(m[2]) {
					m[2] = "$ " + m[2]
				}
				p.addCommands(i+1, m[2:], manualStep{hidden: true})
			case "varies":
				varies = strings.Fields(m[2])
			case "future":
				future = strings.Fields(m[2])
			case "not run":
				p.notRun, exempt = p.notRun+1, true
			case "run by":
				p.runBy, exempt = append(p.runBy, m[2]), true
			}
			continue
		}
		m := fenceLine.FindStringSubmatch(line)
		if m == nil {
			indented := strings.HasPrefix(line, "    ") || strings.HasPrefix(line, "\t")
			if indented && fleetLine.MatchString(line) {
				p.problem(i+1, "fleet command in an indented block; use a console block")
			}
			if exempt && strings.TrimSpace(line) != "" {
				p.problem(i+1, `"not run" and "run by" must directly precede a block`)
				exempt = false
			}
			continue
		}
		first := i + 2
		var body []string
		for i++; i < len(lines) && strings.TrimSpace(lines[i]) != m[2]; i++ {
			body = append(body, postponed(strings.TrimPrefix(lines[i], m[1]), future))
		}
		switch {
		case i == len(lines):
			p.problem(first-1, "block is not closed")
		case exempt:
			exempt = false
		case m[5] != "":
			p.steps = append(p.steps, manualStep{line: first, host: cmp.Or(m[4], "ctl1"), file: m[5], text: strings.Join(body, "\n") + "\n"})
		case m[3] == "console":
			p.addCommands(first, body, manualStep{varies: varies})
			varies = nil
		case slices.ContainsFunc(body, fleetLine.MatchString):
			p.problem(first, "fleet command in a block that is not run; use a console block")
		}
	}
	return p
}

// postponed moves years into the future, so that an example with next month's date never expires.
func postponed(line string, years []string) string {
	const calendarCycle = 28
	for _, year := range years {
		n, _ := strconv.Atoi(year)
		line = strings.ReplaceAll(line, year, strconv.Itoa(n+calendarCycle))
	}
	return line
}

func (p *manualPage) problem(line int, what string) {
	p.problems = append(p.problems, fmt.Sprintf("%d: %s", line, what))
}

// addCommands adds the commands of a console block whose first line has the given number. Each starts as a copy of common.
func (p *manualPage) addCommands(first int, lines []string, common manualStep) {
	for i := 0; i < len(lines); i++ {
		m := promptLine.FindStringSubmatch(lines[i])
		switch {
		case m != nil:
			s := common
			s.line, s.host, s.text = first+i, cmp.Or(m[1], "ctl1"), m[2]
			for strings.HasSuffix(s.text, `\`) && i+1 < len(lines) {
				i++
				s.text += "\n" + lines[i]
			}
			if m := exitComment.FindStringSubmatch(s.text); m != nil {
				s.code, _ = strconv.Atoi(m[1])
			}
			p.steps = append(p.steps, s)
		case i == 0:
			p.problem(first, "console block does not begin with a prompt")
			return
		case strings.TrimSpace(lines[i]) != "":
			s := &p.steps[len(p.steps)-1]
			s.output = append(s.output, lines[i])
		}
	}
}

// varying are the forms of values that differ between runs. The first idForms are identifiers.
var varying = []string{
	`mi-[0-9a-f]{17}`,
	`[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}`,
	`(?:[0-9a-f]{4}-){7}[0-9a-f]{4}|(?:[0-9a-f]{4}-){4}[0-9a-f-]*…`, // a table cuts its last column if another grows
	`[0-9a-f]{8,}`,
	`ed25519:[\w+/-]+`,
	`\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.\d+)?)?Z?)?`,
	`\d\d:\d\d:\d\d`,
	`(?:\d+(?:\.\d+)?(?:ms|[smhd]))+`,
	`\d+(?:\.\d+){3}`,
	`SHA256:[\w+/-]+`,
}

const idForms = 5

var wildcard = regexp.MustCompile(` ?\.\.\. ?|\b(?:(` + strings.Join(varying, ")|(") + `))\b`)

// linePattern turns an expected line into a regular expression, with one group for each identifier in ids.
func linePattern(want string) (pattern *regexp.Regexp, ids []string) {
	want = strings.Join(strings.Fields(want), " ")
	expr, end := "^", 0
	for _, m := range wildcard.FindAllStringSubmatchIndex(want, -1) {
		expr, end = expr+regexp.QuoteMeta(want[end:m[0]]), m[1]
		switch form := slices.Index(m[2:], m[0]) / 2; {
		case strings.Contains(want[m[0]:m[1]], "..."):
			expr += ".*"
		case form < idForms:
			expr, ids = expr+"("+varying[form]+")", append(ids, want[m[0]:m[1]])
		default:
			expr += varying[form]
		}
	}
	expr += regexp.QuoteMeta(want[end:]) + "$"
	expr = strings.NewReplacer(anyWord, `\S+`, anyNumber, digits.String()).Replace(expr)
	return regexp.MustCompile(expr), ids
}

// anyWord and anyNumber are placeholders in an expected line. No output contains them.
const (
	anyWord   = "\x00"
	anyNumber = "\x01"
)

var digits = regexp.MustCompile(`\d+(?:[.,]\d+)*`)

// withAnyWords replaces the words and numbers of an expected line that vary.
func (s manualStep) withAnyWords(line string) string {
	words := strings.Fields(line)
	for i, word := range words {
		switch {
		case slices.Contains(s.varies, word):
			words[i] = anyWord
		case slices.Contains(s.varies, "NUMBERS") && startsWithDigit(word) && !wildcard.MatchString(word):
			words[i] = digits.ReplaceAllString(word, anyNumber)
		}
	}
	return strings.Join(words, " ")
}

// startsWithDigit tells a number such as "12%" from a name such as "web1".
func startsWithDigit(word string) bool {
	word = strings.TrimLeft(word, "(")
	return word != "" && word[0] >= '0' && word[0] <= '9'
}

var (
	escapeSequence = regexp.MustCompile(`\x1b(\[[0-9;?]*[A-Za-z]|\(B|[78])|\x0f`)
	lineAndUp      = regexp.MustCompile(`[^\n]*\n[^\n]*?\x1b\[A`) // a line, and the next one up to a move back to it
)

// finalScreen returns what a program leaves on a terminal: a line that it overwrote, such as its progress, is gone.
func finalScreen(written string) string {
	for lineAndUp.MatchString(written) {
		written = lineAndUp.ReplaceAllString(written, "")
	}

	lines := strings.Split(escapeSequence.ReplaceAllString(written, ""), "\n")
	for i, line := range lines {
		line = strings.TrimRight(line, "\r")
		lines[i] = line[strings.LastIndex(line, "\r")+1:]
	}
	return strings.Join(lines, "\n")
}

// verify compares the result of a command with the page. It records in actual
// which real identifier each one on the page stands for, so that later commands can use it.
func (s manualStep) verify(output string, code int, actual map[string]string) error {
	if code != s.code {
		return fmt.Errorf("exit code %d, want %d", code, s.code)
	}
	lines := strings.Split(output, "\n")
	for _, want := range s.output {
		if strings.TrimSpace(want) == "..." {
			continue
		}
		pattern, ids := linePattern(s.withAnyWords(want))
		var m []string
		for ; m == nil && len(lines) > 0; lines = lines[1:] {
			m = pattern.FindStringSubmatch(strings.Join(strings.Fields(lines[0]), " "))
		}
		if m == nil {
			return fmt.Errorf("missing or out of order: %q", want)
		}
		for i, id := range ids {
			actual[id] = m[i+1]
		}
	}
	return nil
}

// withActualIDs replaces the identifiers that the page has shown with the real ones.
// A command can also use the first eight characters of one.
func withActualIDs(command string, actual map[string]string) string {
	const short = 8
	for shown, id := range actual {
		if len(shown) > short {
			command = strings.ReplaceAll(command, shown, id)
		}
	}
	for shown, id := range actual {
		command = strings.ReplaceAll(command, shown[:short], id[:short])
	}
	return command
}

// manualPages parses the user pages, except failures.md, which TestFailuresPage runs.
func manualPages(t *testing.T) (pages []manualPage) {
	t.Helper()
	paths, _ := filepath.Glob("../../docs/*/*.md")
	for _, path := range append([]string{"../../README.md"}, paths...) {
		name := strings.TrimSuffix(filepath.Base(path), ".md")
		if name == "performance" || name == "failures" || filepath.Base(filepath.Dir(path)) == "internals" {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		p := parseManualPage(string(text))
		p.name, p.path = name, strings.TrimPrefix(filepath.ToSlash(path), "../../")
		for _, problem := range p.problems {
			t.Errorf("%s:%s", p.path, problem)
		}
		pages = append(pages, p)
	}
	return pages
}

// scriptPath returns the file that "run by" refers to, if it names a CLI script or one for Wine.
func scriptPath(name string) string {
	if strings.HasPrefix(name, "scripts/wine/") {
		return "../../" + name
	}
	script := strings.TrimPrefix(strings.TrimPrefix(name, "TestScripts/"), "TestScenarioScripts/")
	return "../../node/cli/testdata/script/" + script + ".txtar"
}

// TestManualNotation checks, without a lab, that no example escapes TestManual unnoticed.
func TestManualNotation(t *testing.T) {
	var tests []byte
	labTests, _ := filepath.Glob("*_test.go")
	cliTests, _ := filepath.Glob("../../node/cli/*_test.go")
	for _, file := range append(labTests, cliTests...) {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		tests = append(tests, source...)
	}
	steps, notRun := 0, 0
	for _, p := range manualPages(t) {
		steps, notRun = steps+len(p.steps), notRun+p.notRun
		for _, name := range p.runBy {
			_, err := os.Stat(scriptPath(name))
			if err != nil && !strings.Contains(string(tests), "\nfunc "+name+"(t *testing.T)") {
				t.Errorf("%s: %s is not a lab test, a CLI test or a test script", p.path, name)
			}
		}
	}
	if steps < 100 || notRun > maxNotRun {
		t.Errorf(`%d steps and %d blocks marked "not run"; want at least 100 and at most %d`, steps, notRun, maxNotRun)
	}
}

func TestManualParser(t *testing.T) {
	parse := func(text string) manualPage { return parseManualPage(strings.ReplaceAll(text, "~~~", "```")) }
	got := parse(`<!-- setup: web1# mkdir /srv/app -->
~~~yaml title="web2:/etc/a"
a: 1
~~~
- In a list:
  ~~~console
  $ fleet run \
      --all -- false  # exit 2
  6 Failed of 6
  db1# true
  ~~~
<!-- not run: needs AWS -->
~~~console
$ aws ssm
~~~
<!-- run by: TestReadme -->

~~~console
host1# fleet init
~~~`)
	want := manualPage{notRun: 1, runBy: []string{"TestReadme"}, steps: []manualStep{
		{line: 1, host: "web1", text: "mkdir /srv/app", hidden: true},
		{line: 3, host: "web2", file: "/etc/a", text: "a: 1\n"},
		{line: 7, host: "ctl1", text: "fleet run \\\n    --all -- false  # exit 2", code: 2, output: []string{"6 Failed of 6"}},
		{line: 10, host: "db1", text: "true"},
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	for _, text := range []string{
		"    fleet status",
		"    host1# fleet status",
		"~~~sh\nsudo fleet status\n~~~",
		"~~~\n$ fleet status\n~~~",
		"~~~console\nfleet status\n~~~",
		"~~~console\n$ fleet status",
		"<!-- not run: why -->\nText.\n~~~console\n$ fleet status\n~~~",
	} {
		if p := parse(text); len(p.problems) != 1 {
			t.Errorf("%q: got the problems %q, want one", text, p.problems)
		}
	}
}

func TestManualMatcher(t *testing.T) {
	const shown, id = "mi-00000000000000001", "mi-0123456789abcdef0"
	const output = "NAME  ID\nweb1  " + id + "  10.77.0.4  2026-03-04 05:06:07\n2 Success of 2, 1m3s\n"
	for want, ok := range map[string]bool{
		"NAME ID\n...\n2 Success of 2, 0.5s":               true,
		"web1 " + shown + " 192.0.2.1 2020-01-01 00:00:00": true,
		"... Success ...":        true,
		"3 Success of 3, 0.5s":   false,
		"2 Success":              false,
		"2 Success ...\nNAME ID": false,
		"NAME ID\nNAME ID":       false,
		"web1 192.0.2.1 ...":     false,
		"N.ME ID":                false,
	} {
		if err := (manualStep{output: strings.Split(want, "\n")}).verify(output, 0, map[string]string{}); (err == nil) != ok {
			t.Errorf("%q: got %v, want a match: %v", want, err, ok)
		}
	}
	actual := map[string]string{}
	s := manualStep{output: []string{"web1 " + shown + " ..."}, code: 2}
	if s.verify(output, 0, actual) == nil || (manualStep{}).verify(output, 2, actual) == nil {
		t.Error("a wrong exit code passes")
	}
	if err := s.verify(output, 2, actual); err != nil || actual[shown] != id {
		t.Errorf("got %v and the identifiers %v", err, actual)
	}
}

func TestManualWordsThatVary(t *testing.T) {
	const block = "```console\n$ fleet quorum ls\nctl1 leader yes\n```\n"
	steps := parseManualPage("<!-- varies: leader -->\n" + block + block).steps

	for _, c := range []struct {
		step    int
		output  string
		matches bool
	}{
		{0, "ctl1  voter  yes", true},
		{0, "ctl1  voter  no", false},
		{0, "ctl1  former voter  yes", false},
		{1, "ctl1  voter  yes", false}, // the note applies to one block
	} {
		if err := steps[c.step].verify(c.output, 0, map[string]string{}); (err == nil) != c.matches {
			t.Errorf("block %d, %q: got %v, want a match: %v", c.step, c.output, err, c.matches)
		}
	}
}

func TestManualNumbersThatVary(t *testing.T) {
	step := parseManualPage("<!-- varies: NUMBERS -->\n```console\n$ fleet inventory\nweb1 12% 1.5 MiB\n```\n").steps[0]

	for output, matches := range map[string]bool{
		"web1 97% 1,024.0 MiB": true,
		"web1 97 1.5 MiB":      false,
		"web1 many% 1.5 MiB":   false,
		"web2 12% 1.5 MiB":     false,
	} {
		if err := step.verify(output, 0, map[string]string{}); (err == nil) != matches {
			t.Errorf("%q: got %v, want a match: %v", output, err, matches)
		}
	}
}

func TestManualFutureYears(t *testing.T) {
	const block = "```console\n$ fleet freeze put --from 2027-12-20 --until 2028-01-03\n```\n"
	steps := parseManualPage(block + "<!-- future: 2027 2028 -->\n" + block).steps

	got := []string{steps[0].text, steps[1].text}
	want := []string{"fleet freeze put --from 2027-12-20 --until 2028-01-03", "fleet freeze put --from 2055-12-20 --until 2056-01-03"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestManualIDs(t *testing.T) {
	const shown, id = "3f2a91c4-7d1e-8b05-9c6a-52e0d4b8a713", "0a1b2c3d-0000-8000-9000-000000000000"
	actual := map[string]string{shown: id, shown[:8]: id[:8]}

	if got, want := withActualIDs("fleet approve 3f2a91c4 "+shown, actual), "fleet approve 0a1b2c3d "+id; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestManualKeys(t *testing.T) {
	step := manualStep{output: []string{"signer ed25519:Rg5EQO..."}}

	for output, matches := range map[string]bool{"signer ed25519:LwDO4_l-4WLw": true, "signer none": false} {
		if err := step.verify(output, 0, map[string]string{}); (err == nil) != matches {
			t.Errorf("%q: got %v, want a match: %v", output, err, matches)
		}
	}
}

// A voter that lags widens a column of "fleet quorum ls", so the fingerprint no longer fits the terminal.
func TestManualFingerprintMayBeCut(t *testing.T) {
	step := manualStep{output: []string{"ctl1 8b39-3c18-7cff-5072-a9d1-51fb-2116-1dc5"}}

	for output, matches := range map[string]bool{
		"ctl1 5027-16fa-40fd-a05b-75a9-ab32-a029-f0e1": true,
		"ctl1 5027-16fa-40fd-a05b-75a9-ab32-a029-f…":   true,
		"ctl1 5027-16fa-40fd-a05b-75a9-ab32-a029-f":    false,
		"ctl1 …": false,
	} {
		if err := step.verify(output, 0, map[string]string{}); (err == nil) != matches {
			t.Errorf("%q: got %v, want a match: %v", output, err, matches)
		}
	}
}

// A key that one command prints can be typed in a later one.
func TestManualKeysCarryOver(t *testing.T) {
	const shown, key = "ed25519:Xq3vT0", "ed25519:LwDO4_l-4WLw-"
	actual := map[string]string{}
	if err := (manualStep{output: []string{shown}}).verify(key, 0, actual); err != nil {
		t.Fatal(err)
	}

	if got, want := withActualIDs("fleet root-key confirm "+shown, actual), "fleet root-key confirm "+key; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestManualFinalScreen(t *testing.T) {
	for written, want := range map[string]string{
		"1 of 2\r\x1b[K2 of 2\r\x1b[K\x1b[1m2 compliant\x1b[0m\r\nProceed? [y/N] y\r\n": "2 compliant\nProceed? [y/N] y\n",
		"sent\r\n0 of 2\r\nweb1\r\nweb2\r\x1b[K\x1b[A\x1b[K\x1b[A\x1b[K2 Success\r\n":   "sent\n2 Success\n",
	} {
		if got := finalScreen(written); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
