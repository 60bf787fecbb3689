package cli

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"fleet/node/operator"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
)

// Completion: the shells' scripts ask the hidden command __complete what may
// stand at the cursor. What a flag's value or an argument is, is read from the
// literal of the command, whose words the help shows as well: NODE, FILE,
// KEY=VALUE. A command with other values registers them with offer.
//
// The first line of the answer is the mode, then a value and what it is,
// parted by a tab, on each line. Names of hosts are others' words: only those
// that pass the check of names, in letters that mean nothing to any shell, are
// offered (dynamic.go).

//go:embed completion/fleet.bash
var bashCompletion string

//go:embed completion/fleet.zsh
var zshCompletion string

//go:embed completion/fleet.fish
var fishCompletion string

// completeCommand is the word with which the scripts ask.
const completeCommand = "__complete"

// Modes of an answer.
const (
	modeValues  = ":values"
	modeNoSpace = ":nospace" // more belongs to the word
	modeFiles   = ":files"
	modeDirs    = ":dirs"
)

func (e *env) completionCommand() *cli.Command {
	scripts := map[string]string{"bash": bashCompletion, "zsh": zshCompletion, "fish": fishCompletion}
	shells := []string{"bash", "zsh", "fish"}
	return leaf(&cli.Command{
		Name: "completion", Category: categoryMe, ArgsUsage: "bash|zsh|fish", Usage: "print a shell completion script",
		Description: `Completes commands, flags, host names and labels. Names and labels come from the
local agent or, with a credential, from the fleet, if either responds quickly. With
roles, only what they let you read is offered.

Examples:
  source <(fleet completion bash)
  fleet completion bash > /usr/share/bash-completion/completions/fleet
  fleet completion zsh > "${fpath[1]}/_fleet"
  fleet completion fish > ~/.config/fish/completions/fleet.fish

Exit codes: 0 success, 64 usage error`,
	}, 1, 1, func(c *cli.Context) error {
		shell := c.Args().First()
		script, ok := scripts[shell]
		if !ok {
			err := usagef("unsupported shell %.40q: expected one of %s", shell, strings.Join(shells, ", "))
			if s := nodeset.Nearest(shells, shell); s != "" {
				err = err.WithHint("did you mean fleet completion %s?", s)
			}
			return err
		}
		_, err := io.WriteString(e.out, script)
		return err
	})
}

// candidate is a word that may stand at the cursor.
type candidate struct{ value, about string }

type completion struct {
	mode   string
	values []candidate
}

// completer finds what may stand in place of the last word of a line.
type completer struct {
	*env
	ctx      context.Context // of the one answer
	given    map[string]string
	argument int // the position of the argument at the cursor
}

// A completeFunc returns the candidates for a word that starts with typed.
type completeFunc func(c *completer, typed string) completion

// offer registers completion. A key is a placeholder from the help ("WINDOW"), a flag ("--target"),
// or "*" for every argument. A command in front limits it to that command: "target NAME".
func (e *env) offer(f completeFunc, keys ...string) {
	if e.offers == nil {
		e.offers = map[string]completeFunc{}
	}
	for _, key := range keys {
		e.offers[key] = f
	}
}

// offerCommon registers what belongs to no command. Commands can override it.
func (e *env) offerCommon() {
	e.offers = nil
	e.offer(completeFiles, "FILE", "PATH")
	e.offer(func(*completer, string) completion { return completion{mode: modeDirs} }, "DIR", "DIRECTORY")
	e.offer(oneOf(formTable, formJSON, formYAML, formName), "FORM")
	e.offer(commaList(hostSource.complete), "NODE", "HOST")
	e.offer((*completer).labelValues, "KEY", "KEY=VALUE")
	for _, t := range definition.Types {
		e.offer(storedNames(t.Name), strings.ToUpper(t.Name), t.Command+" NAME")
	}
}

// valuesOf completes with the first of the keys that is registered, preferring the longest command.
func (e *completer) valuesOf(path []*cli.Command, typed string, keys ...string) completion {
	for _, key := range keys {
		for n := len(path); n >= 0; n-- {
			if f := e.offers[strings.Join(append(names(path[:n]), key), " ")]; f != nil {
				return f(e, typed)
			}
		}
	}
	return completion{}
}

func completeFiles(*completer, string) completion { return completion{mode: modeFiles} }

// oneOf completes a fixed list.
func oneOf(values ...string) completeFunc {
	return func(*completer, string) completion { return choices(values...) }
}

// commaList completes the last item of a list.
func commaList(item completeFunc) completeFunc {
	return func(c *completer, typed string) completion {
		head := typed[:strings.LastIndexByte(typed, ',')+1]
		return item(c, typed[len(head):]).after(head)
	}
}

// after puts a prefix before each candidate.
func (r completion) after(prefix string) completion {
	for i := range r.values {
		r.values[i].value = prefix + r.values[i].value
	}
	return r
}

func (e *env) newCompleter(ctx context.Context) *completer {
	return &completer{env: e, ctx: ctx, given: map[string]string{}}
}

// complete answers a shell's script. It says nothing when it has nothing to
// say: whatever it wrote would land in the line that somebody edits.
func (e *env) complete(ctx context.Context, tree []*cli.Command, args []string) {
	var words []string
	switch {
	case len(args) == 2 && args[0] == "--line":
		words = shellWords(args[1])
		words = words[min(1, len(words)):] // the program
	case len(args) > 0 && args[0] == "--":
		words = args[1:]
	}
	if len(words) == 0 {
		words = []string{""}
	}
	r := e.newCompleter(ctx).completions(tree, words)
	last := words[len(words)-1]
	fmt.Fprintln(e.out, firstOf(r.mode, modeValues))
	for _, v := range r.values {
		if strings.HasPrefix(v.value, last) && !strings.ContainsAny(v.value, "\t\n") {
			fmt.Fprintf(e.out, "%s\t%s\n", v.value, plainText(v.about))
		}
	}
}

// completions is what may stand in place of the last word.
func (e *completer) completions(tree []*cli.Command, words []string) completion {
	var path []*cli.Command
	below, arguments := tree, 0
	var waiting cli.Flag // for its value
	onlyArguments := false
	for _, word := range words[:len(words)-1] {
		switch {
		case waiting != nil:
			e.given[waiting.Names()[0]] = word
			waiting = nil
		case !onlyArguments && word == "--":
			onlyArguments = true
		case !onlyArguments && len(word) > 1 && word[0] == '-':
			name, value, hasValue := strings.Cut(strings.TrimLeft(word, "-"), "=")
			if flag := findFlag(path, below, name); flag != nil {
				e.given[flag.Names()[0]] = value
				if _, isBool := flag.(*cli.BoolFlag); !isBool && !hasValue {
					waiting = flag
				}
			}
		case len(below) > 0:
			if word == "help" && len(path) == 0 {
				continue
			}
			c := find(below, word)
			if c == nil {
				return completion{}
			}
			path, below = append(path, c), c.Subcommands
		case path[0].Name == "run" && !onlyArguments && !e.selected():
			e.given["node"] = word
		default:
			if path[0].Name == "runbook" && path[len(path)-1].Name == "run" && arguments == 0 {
				e.given["runbook"] = word
			}
			arguments++
			onlyArguments = onlyArguments || path[0].Name == "run" && e.given["document"] == "" // the rest is for the hosts
		}
	}
	last := words[len(words)-1]
	switch {
	case waiting != nil:
		return e.flagValues(path, waiting, "", last)
	case !onlyArguments && strings.HasPrefix(last, "-"):
		if name, value, ok := strings.Cut(last, "="); ok {
			if flag := findFlag(path, below, strings.TrimLeft(name, "-")); flag != nil {
				return e.flagValues(path, flag, name+"=", value)
			}
			return completion{}
		}
		return e.flagNames(path)
	case len(below) > 0:
		return commandNames(below)
	case len(path) == 0:
		return completion{}
	case path[0].Name == "run" && !onlyArguments && !e.selected() && e.given["document"] == "":
		return e.valuesOf(path, last, "SET")
	}
	return e.argumentValues(path, arguments, last)
}

// selected reports whether the line of fleet run says already on which hosts.
func (e *completer) selected() bool {
	for name := range e.given {
		if selects("--" + name) {
			return true
		}
	}
	return false
}

func commandNames(commands []*cli.Command) completion {
	var r completion
	for _, c := range commands {
		if !c.Hidden {
			r.values = append(r.values, candidate{c.Name, c.Usage})
		}
	}
	return r
}

// flagNames are the flags of the command that were not given yet.
func (e *completer) flagNames(path []*cli.Command) completion {
	r := completion{values: []candidate{{"--help", "show help"}}}
	if len(path) == 0 {
		r.values = append(r.values, candidate{"--version", "print the version"})
		return r
	}
	for _, f := range path[len(path)-1].Flags {
		name := f.Names()[0]
		_, repeated := f.(*cli.StringSliceFlag)
		_, given := e.given[name]
		if v, ok := f.(cli.VisibleFlag); ok && !v.IsVisible() || given && !repeated {
			continue
		}
		r.values = append(r.values, candidate{"--" + name, flagRow(f)[1]})
	}
	return r
}

// flagValues are the values of a flag; each is put behind prefix.
func (e *completer) flagValues(path []*cli.Command, f cli.Flag, prefix, typed string) completion {
	name, kind := f.Names()[0], ""
	if doc, ok := f.(cli.DocGenerationFlag); ok {
		kind = valueName(doc.GetUsage())
	}
	return e.valuesOf(path, typed, "--"+name, kind).after(prefix)
}

// argumentWord is one word of ArgsUsage: "[NODE...]" is NODE, any number.
var argumentWord = onFirstUse(`([A-Z][A-Z-]*|[a-z]+(?:\|[a-z]+)+)[A-Z=]*(\.\.\.)?`)

// argumentValues are the values of the n-th argument, by the words of the
// command's ArgsUsage.
func (e *completer) argumentValues(path []*cli.Command, n int, typed string) completion {
	c := path[len(path)-1]
	words := argumentWord().FindAllStringSubmatch(c.ArgsUsage, -1)
	if (c.Name == "run" || c.Name == "put" && n > 0) && e.given["document"]+e.given["runbook"] != "" {
		return e.valuesOf(path, typed, "--param")
	}
	kind := ""
	if len(words) > 0 && (n < len(words) || words[len(words)-1][2] != "") {
		kind = words[min(n, len(words)-1)][1]
	}
	if strings.Contains(kind, "|") {
		return choices(strings.Split(kind, "|")...)
	}
	e.argument = n
	return e.valuesOf(path, typed, "*", strings.TrimSuffix(kind, "-")) // KEY- removes KEY
}

func choices(values ...string) completion {
	return completion{values: operator.Map(values, func(v string) candidate { return candidate{value: v} })}
}

// labelValues are the keys of labels and, behind a key, its values.
func (e *completer) labelValues(typed string) completion {
	all := labelSource.complete(e, "").values
	if strings.Contains(typed, "=") {
		return completion{values: all}
	}
	r := completion{mode: modeNoSpace}
	for _, label := range all {
		key, _, _ := strings.Cut(label.value, "=")
		if v := (candidate{value: key + "="}); !slices.Contains(r.values, v) {
			r.values = append(r.values, v)
		}
	}
	return r
}

// plainText keeps of a description what any terminal and shell shows as it is.
func plainText(s string) string {
	const most = 60
	s = strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || !unicode.IsPrint(r) || strings.ContainsRune("`$\\\"'", r) {
			return ' '
		}
		return r
	}, s)
	if len(s) > most {
		s = s[:most-3] + "..."
	}
	return strings.TrimSpace(s)
}

// shellWords splits an unfinished line as a shell would, without expanding
// anything. The last word is the one at the cursor; it may be empty.
func shellWords(line string) []string {
	var words []string
	var word strings.Builder
	began := false
	quote := rune(0)
	escaped := false
	for _, r := range line {
		switch {
		case escaped:
			word.WriteRune(r)
			escaped = false
		case r == '\\' && quote != '\'':
			escaped, began = true, true
		case quote != 0:
			if r == quote {
				quote = 0
			} else {
				word.WriteRune(r)
			}
		case r == '\'' || r == '"':
			quote, began = r, true
		case unicode.IsSpace(r):
			if began {
				words = append(words, word.String())
				word.Reset()
				began = false
			}
		default:
			word.WriteRune(r)
			began = true
		}
	}
	return append(words, word.String())
}
