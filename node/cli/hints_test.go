package cli

// Hints, errors and warnings tell people what to type. This file finds the commands and flags in
// the product's strings, and looks them up in the command tree.

import (
	"bytes"
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/testcheck"
)

// Every command and flag that a message names exists. The messages are the strings of the Go
// source, which include the warning catalogue, and those of the console.
func TestHintsNameRealCommands(t *testing.T) {
	checker := hintChecker{tree: commandTree(newWorld(t).Env)}

	for _, m := range productMessages(t) {
		for _, mistake := range checker.check(m) {
			t.Errorf("%s: %s, in %.200q", m.place, mistake, m.text)
		}
	}

	// A scanner that finds nothing would pass too.
	if checker.commands < 1000 || checker.flags < 1000 {
		t.Errorf("checked %d commands and %d flags, want at least 1,000 of each", checker.commands, checker.flags)
	}
}

// The check reports wrong commands and flags in each way of writing a message, and accepts prose.
func TestHintCheckCanFail(t *testing.T) {
	checker := hintChecker{tree: commandTree(newWorld(t).Env)}
	for _, test := range []struct{ code, want string }{
		{`e.WithHint("list them with: fleet alerts ls")`, `no command "fleet alerts"`},
		{`e.WithHint("fleet repair")`, `no command "fleet repair"`},
		{`e.WithHint("fleet notify send %s", name)`, `no command "fleet notify send"`},
		{`define("Code", "check it with fleet param grant check {name}")`, `no command "fleet param grant check"`},
		{`e.WithHint("fleet notify test %s --all", name)`, `"fleet notify test" has no flag --all`},
		{`"run: fleet role put " + role + " --renew"`, `"fleet role put" has no flag --renew`},
		{`"see \"fleet node ls -z\""`, `"fleet node ls" has no flag -z`},
		{`"fleet node ls --label a=b && fleet status --label a=b"`, `"fleet status" has no flag --label`},
		{`e.WithHint("add --refrsh")`, `no command has the flag --refrsh`},

		{`"the fleet state is lost, and this fleet has one voter"`, ""},
		{`"fleet does not support %s: fleet stores it on the host"`, ""},
		{`e.WithHint("fleet run --all -- ls --color; or add --refresh")`, ""},
		{`e.WithHint("fleet %s ls --output json", noun)`, ""},
	} {
		var got []string
		for _, m := range goMessages(t, "example.go", []byte("package p; var _ = "+test.code)) {
			got = append(got, checker.check(m)...)
		}

		if strings.Join(got, "; ") != test.want {
			t.Errorf("%s: got %q, want %q", test.code, got, test.want)
		}
	}
}

// A message is a string of the product, with computed in place of what is known only at run time.
type message struct {
	place, text string
	isAdvice    bool // it is a hint or a usage error, in which a flag needs no command before it
}

const computed = "%s"

// productMessages returns the strings of all source files, except those of tests.
func productMessages(t *testing.T) (all []message) {
	visit := func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{"testdata", "node_modules", "e2e"}, entry.Name()):
			return fs.SkipDir
		case strings.HasSuffix(path, "_test.go") || strings.Contains(entry.Name(), ".test."):
			return nil
		}

		read := map[string]func(*testing.T, string, []byte) []message{".go": goMessages, ".ts": consoleMessages, ".tsx": consoleMessages}
		if messagesOf := read[filepath.Ext(path)]; messagesOf != nil {
			source, err := os.ReadFile(path)
			testcheck.NoError(t, err)
			all = append(all, messagesOf(t, path, source)...)
		}
		return nil
	}

	for _, root := range []string{"../../node", "../../raftfsm", "../../gossip"} {
		testcheck.NoError(t, filepath.WalkDir(root, visit))
	}
	return all
}

// goMessages returns the string literals of a file. A concatenation is one message.
func goMessages(t *testing.T, path string, source []byte) (all []message) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
	testcheck.NoError(t, err)

	advice := map[ast.Node]bool{}
	joined := map[ast.Node]bool{} // the operands of concatenations
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if f, ok := n.Fun.(*ast.SelectorExpr); ok && (f.Sel.Name == "WithHint" || f.Sel.Name == "Usagef") {
				for _, argument := range n.Args {
					advice[argument] = true
				}
			}
		case *ast.BinaryExpr, *ast.BasicLit:
			if !joined[n] {
				isAdvice := advice[n] || file.Name.Name == "warning"
				all = append(all, message{files.Position(n.Pos()).String(), textOf(n, joined), isAdvice})
			}
		}
		return true
	})
	return all
}

// textOf returns the value of a string expression, and adds the parts that it has read to joined.
func textOf(n ast.Node, joined map[ast.Node]bool) string {
	if sum, ok := n.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		joined[n] = true
		return textOf(sum.X, joined) + textOf(sum.Y, joined)
	}
	if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		joined[n] = true
		text, _ := strconv.Unquote(literal.Value) // the parser has accepted it
		return text
	}
	return computed
}

var (
	// consoleCommand matches the words of the command that a page or button shows, as in
	// command={["notify", "test", name]}.
	consoleCommand = regexp.MustCompile(`command(?:=\{|: )\[("[^\]]*)`)
	consoleWord    = regexp.MustCompile(`"([^"]*)"|[^",\s][^",]*`)
	consoleComment = regexp.MustCompile(`^\s*(//|/?\*|\{/\*)`)
)

// consoleMessages returns the lines of a TypeScript file, and the commands that it builds from lists.
func consoleMessages(_ *testing.T, path string, source []byte) (all []message) {
	for i, line := range bytes.Split(source, []byte("\n")) {
		if consoleComment.Match(line) {
			continue
		}
		place := fmt.Sprintf("%s:%d", path, i+1)
		all = append(all, message{place: place, text: string(line)})

		if list := consoleCommand.FindSubmatch(line); list != nil {
			text := "fleet"
			for _, word := range consoleWord.FindAllStringSubmatch(string(list[1]), -1) {
				text += " " + cmp.Or(word[1], computed)
			}
			all = append(all, message{place: place, text: text})
		}
	}
	return all
}

// hintChecker compares messages with the command tree, and counts what it has looked up.
type hintChecker struct {
	tree            []*cli.Command
	commands, flags int
}

var (
	fleetWord = regexp.MustCompile(`(?:^|[^\w./-])(fleet) `)

	// "fleet" is the noun after a determiner. After a colon, a quote or a word such as "run", it is
	// the program, unless prose follows. Elsewhere, it is the program if a command follows.
	beforeNoun    = regexp.MustCompile(`(?i)\b(the|this|that|a|an|any|one|each|every|its|your|their|another|other|same|new|old|whole|which|no|of)\s$`)
	beforeCommand = regexp.MustCompile("(^|: |[\"'`(]|&& |\\| |\\$ |\\b(sudo|run|with|see|use|try) )$")

	// prose matches how a sentence about fleet can continue, such as "does not" or "stores these".
	// If the test takes a new sentence for a command, add its word here.
	prose = regexp.MustCompile(`^([a-z]+(s|ed) |(can|cannot|could|created|did|machine|name|on|only|or|root|that|time|will)\b)`)

	// formatTag matches what follows "fleet" in the tag of a signature or a file, such as "ticket v1".
	formatTag = regexp.MustCompile(`^([a-z]+ )+(v\d|v%d|floor\x00)`)

	// commandEnd matches where prose, a remote command or another local one begins.
	commandEnd = regexp.MustCompile("[\n`;|&()]|[,.:] |\"(\\W|$)| -- | (and|or|then|with|without|fleet) ")

	// commandTail matches a word that is followed by a verb or a flag, and so is meant as a command.
	commandTail = regexp.MustCompile(`^[a-z-]+ (ls|show|create|put|rm|--[a-z]+)\b`)

	commandWord = regexp.MustCompile(`^[a-z][a-z-]*`)
	flagWord    = regexp.MustCompile(`(?:^|[ \[])(--[a-z][a-z0-9-]*[a-z0-9]|-[a-zA-Z])(?:$|[^\w%-])`)
	longFlag    = regexp.MustCompile(`(?:^|[ ("])--([a-z][a-z0-9-]*[a-z0-9])\b`)

	// otherProgram matches a command line whose flags are not fleet's.
	otherProgram = regexp.MustCompile(`( -- |\b(ansible-inventory|journalctl|mount|sudo,|systemctl) )[^;]*`)
)

// check returns the mistakes in a message.
func (c *hintChecker) check(m message) (mistakes []string) {
	if strings.Contains(m.text, "fleet ") {
		for _, match := range fleetWord.FindAllStringSubmatchIndex(m.text, -1) {
			before, after := m.text[:match[2]], m.text[match[1]:]
			if !beforeNoun.MatchString(before) && !formatTag.MatchString(after) {
				mistakes = append(mistakes, c.checkCommand(after, beforeCommand.MatchString(before))...)
			}
		}
	}
	if !m.isAdvice || len(mistakes) > 0 {
		return mistakes
	}

	// The command that such a flag belongs to is known only at run time.
	for _, match := range longFlag.FindAllStringSubmatch(otherProgram.ReplaceAllString(m.text, ""), -1) {
		if !c.hasFlag(nil, c.tree, match[1]) {
			mistakes = append(mistakes, "no command has the flag --"+match[1])
		}
	}
	return mistakes
}

// checkCommand checks the text after the word "fleet".
func (c *hintChecker) checkCommand(text string, expectCommand bool) (mistakes []string) {
	if end := commandEnd.FindStringIndex(text); end != nil {
		text = text[:end[0]]
	}

	var path []*cli.Command
	name := "fleet"
	below := c.tree
	fields := strings.Fields(text)
	for i, field := range fields {
		word := commandWord.FindString(field)
		if word == "" || word == "help" || len(below) == 0 {
			break // a flag, an argument or a computed word
		}

		next := cmdenv.Find(below, word)
		if next == nil {
			rest := strings.Join(fields[i:], " ")
			isProse := prose.MatchString(rest) || len(path) == 0 && !expectCommand
			if isProse && !commandTail.MatchString(rest) {
				return nil
			}
			return []string{fmt.Sprintf("no command %q", name+" "+word)}
		}
		path, name, below = append(path, next), name+" "+word, next.Subcommands
	}
	c.commands++

	for _, field := range fields {
		if flag := flagWord.FindStringSubmatch(field); flag != nil && !c.hasFlag(path, below, strings.TrimLeft(flag[1], "-")) {
			mistakes = append(mistakes, fmt.Sprintf("%q has no flag %s", name, flag[1]))
		}
	}
	return mistakes
}

// hasFlag reports whether the command at path has a flag or, if it is a noun, any command below it.
func (c *hintChecker) hasFlag(path, below []*cli.Command, name string) bool {
	c.flags++
	return name == "help" || name == "h" || cmdenv.FindFlag(path, below, name) != nil
}
