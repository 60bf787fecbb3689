package cmdenv

// At each Tab, the shell's completion script runs "fleet __complete" with the unfinished command
// line: either split into words after "--", or as one string after "--line". The output is a mode,
// followed by one candidate per line, with a tab before its description.
//
// Commands and flags are completed from the command tree. Values are completed by their placeholder
// in the help, such as HOST or FILE, for which a command registers a function with Env.Offer.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"fleet/node/operator"
	"fleet/node/spec/definition"
)

// CompleteCommand is the hidden command that the completion scripts call.
const CompleteCommand = "__complete"

// Completion modes, printed on the first output line.
const (
	ModeValues  = ":values"
	ModeNoSpace = ":nospace" // the word is incomplete, so add no space
	modeFiles   = ":files"
	modeDirs    = ":dirs"
)

// candidate is a possible completion and its description.
type candidate struct{ Value, about string }

// Completion holds the candidates for a word. An empty Mode means ModeValues.
type Completion struct {
	Mode   string
	Values []candidate
}

// Completer computes completions for the last word of a command line.
type Completer struct {
	*Env
	ctx      context.Context   // scoped to one completion request
	Given    map[string]string // the values of the flags before the cursor, by long name
	Argument int               // the position of the argument at the cursor

	arguments []string // those before the cursor
}

// A CompleteFunc returns the candidates for a word that starts with typed.
type CompleteFunc func(c *Completer, typed string) Completion

// Offer registers f as the completion function for keys. A key is a placeholder from the help
// ("WINDOW"), a flag ("--target"), or "*" for every argument. Prefix a key with a command name
// to limit it to that command: "target NAME".
func (e *Env) Offer(f CompleteFunc, keys ...string) {
	if e.offers == nil {
		e.offers = map[string]CompleteFunc{}
	}
	for _, key := range keys {
		e.offers[key] = f
	}
}

// OfferCommon registers the completions shared by all commands. Commands can override them.
func (e *Env) OfferCommon() {
	e.offers = nil
	e.Offer(CompleteFiles, "FILE", "PATH")
	e.Offer(func(*Completer, string) Completion { return Completion{Mode: modeDirs} }, "DIR", "DIRECTORY")
	e.Offer(OneOf(FormTable, FormJSON, FormYAML, FormName), "FORM")
	e.Offer(CommaList(HostSource.Complete), "NODE", "HOST")
	e.Offer((*Completer).labelValues, "KEY", "KEY=VALUE")
	for _, t := range definition.Types {
		e.Offer(StoredNames(t.Name), strings.ToUpper(t.Name), t.Command+" NAME")
	}
}

// valuesOf calls the completion function of the first registered key. If a key is registered
// for several commands in path, the most specific command wins: for NAME in "fleet target rm",
// valuesOf tries "target rm NAME", then "target NAME", and then "NAME".
func (comp *Completer) valuesOf(path []*cli.Command, typed string, keys ...string) Completion {
	for _, key := range keys {
		for n := len(path); n >= 0; n-- {
			scoped := strings.Join(append(Names(path[:n]), key), " ")
			if f := comp.offers[scoped]; f != nil {
				return f(comp, typed)
			}
		}
	}
	return Completion{}
}

// CompleteFiles lets the shell complete file names.
func CompleteFiles(*Completer, string) Completion { return Completion{Mode: modeFiles} }

// OneOf completes a fixed list.
func OneOf(values ...string) CompleteFunc {
	return func(*Completer, string) Completion { return Choices(values...) }
}

// CommaList completes the last item of a list.
func CommaList(item CompleteFunc) CompleteFunc {
	return func(c *Completer, typed string) Completion {
		head := typed[:strings.LastIndexByte(typed, ',')+1]
		return item(c, typed[len(head):]).After(head)
	}
}

// After puts a prefix before each candidate.
func (c Completion) After(prefix string) Completion {
	for i := range c.Values {
		c.Values[i].Value = prefix + c.Values[i].Value
	}
	return c
}

// NewCompleter returns a Completer for one command line.
func (e *Env) NewCompleter(ctx context.Context) *Completer {
	return &Completer{Env: e, ctx: ctx, Given: map[string]string{}}
}

// Complete prints completions for a shell script. It never prints errors, which would garble
// the line that the user is editing.
func (e *Env) Complete(ctx context.Context, tree []*cli.Command, args []string) {
	var words []string
	switch {
	case len(args) == 2 && args[0] == "--line":
		words = ShellWords(args[1])
		words = words[min(1, len(words)):] // skip the program name
	case len(args) > 0 && args[0] == "--":
		words = args[1:]
	}
	if len(words) == 0 {
		words = []string{""}
	}

	r := e.NewCompleter(ctx).Completions(tree, words)
	last := words[len(words)-1]
	fmt.Fprintln(e.Out, FirstOf(r.Mode, ModeValues))
	for _, v := range r.Values {
		if strings.HasPrefix(v.Value, last) && !strings.ContainsAny(v.Value, "\t\n") {
			fmt.Fprintf(e.Out, "%s\t%s\n", v.Value, plainText(v.about))
		}
	}
}

// cursor describes the position of the last word in a command line.
type cursor struct {
	path          []*cli.Command // the commands named so far
	below         []*cli.Command // the subcommands that can follow
	waiting       cli.Flag       // the flag whose value comes next
	onlyArguments bool           // the remaining words cannot be flags
}

// inRun reports whether the command is "fleet run".
func (at cursor) inRun() bool { return at.path[0].Name == "run" }

// scan reads the words before the cursor, and records their flags and arguments in comp. It returns
// false if they name an unknown command.
func (comp *Completer) scan(tree []*cli.Command, words []string) (at cursor, ok bool) {
	at.below = tree
	comp.arguments = nil

	for _, word := range words {
		switch {
		case at.waiting != nil:
			comp.Given[at.waiting.Names()[0]] = word
			at.waiting = nil

		case !at.onlyArguments && word == "--":
			at.onlyArguments = true

		case !at.onlyArguments && len(word) > 1 && word[0] == '-':
			at.waiting = comp.scanFlag(at, word)

		case len(at.below) > 0:
			if word == "help" && len(at.path) == 0 {
				continue // "fleet help COMMAND" is completed like "fleet COMMAND"
			}
			command := Find(at.below, word)
			if command == nil {
				return at, false
			}
			at.path = append(at.path, command)
			at.below = command.Subcommands

		case comp.expectsHosts(at):
			comp.Given["node"] = word // "fleet run SET" is short for "fleet run --node SET"

		default:
			comp.recordArgument(at, word)
			if at.inRun() && comp.Given["document"] == "" {
				at.onlyArguments = true // the rest is the remote command
			}
		}
	}
	return at, true
}

// recordArgument records a positional argument. The NAME of "runbook run NAME" also counts as the
// value of --runbook, so that the runbook's parameters are completed.
func (comp *Completer) recordArgument(at cursor, word string) {
	startsRunbook := at.path[0].Name == "runbook" && at.path[len(at.path)-1].Name == "run"
	if startsRunbook && len(comp.arguments) == 0 {
		comp.Given["runbook"] = word
	}
	comp.arguments = append(comp.arguments, word)
}

// scanFlag records a known flag in comp.Given. It returns the flag if the next word is its value,
// and otherwise nil.
func (comp *Completer) scanFlag(at cursor, word string) (waiting cli.Flag) {
	name, value, hasValue := strings.Cut(strings.TrimLeft(word, "-"), "=")
	flag := FindFlag(at.path, at.below, name)
	if flag == nil {
		return nil
	}

	comp.Given[flag.Names()[0]] = value
	if _, isBool := flag.(*cli.BoolFlag); isBool || hasValue {
		return nil
	}
	return flag
}

// Completions returns the candidates for the last word.
func (comp *Completer) Completions(tree []*cli.Command, words []string) Completion {
	at, ok := comp.scan(tree, words[:len(words)-1])
	if !ok {
		return Completion{}
	}

	last := words[len(words)-1]
	switch {
	case at.waiting != nil:
		return comp.FlagValues(at.path, at.waiting, "", last)
	case !at.onlyArguments && strings.HasPrefix(last, "-"):
		return comp.completeFlag(at, last)
	case len(at.below) > 0:
		return commandNames(at.below)
	case len(at.path) == 0:
		return Completion{}
	case comp.expectsHosts(at) && comp.Given["document"] == "":
		return comp.valuesOf(at.path, last, "SET")
	}
	return comp.ArgumentValues(at.path, len(comp.arguments), last)
}

// completeFlag completes the name of a flag, or the value in --name=value.
func (comp *Completer) completeFlag(at cursor, typed string) Completion {
	name, value, hasValue := strings.Cut(typed, "=")
	if !hasValue {
		return comp.flagNames(at.path)
	}

	flag := FindFlag(at.path, at.below, strings.TrimLeft(name, "-"))
	if flag == nil {
		return Completion{}
	}
	return comp.FlagValues(at.path, flag, name+"=", value)
}

// expectsHosts reports whether the next argument is the SET of "fleet run SET".
func (comp *Completer) expectsHosts(at cursor) bool {
	return at.inRun() && !at.onlyArguments && !comp.hasHostSelection()
}

// hasHostSelection reports whether the "fleet run" command line already selects hosts.
func (comp *Completer) hasHostSelection() bool {
	for name := range comp.Given {
		if IsSelectionFlag("--" + name) {
			return true
		}
	}
	return false
}

func commandNames(commands []*cli.Command) Completion {
	var r Completion
	for _, c := range commands {
		if !c.Hidden {
			r.Values = append(r.Values, candidate{c.Name, c.Usage})
		}
	}
	return r
}

// flagNames returns the command's flags that have not been given yet.
func (comp *Completer) flagNames(path []*cli.Command) Completion {
	r := Completion{Values: []candidate{{"--help", "show help"}}}
	if len(path) == 0 {
		r.Values = append(r.Values, candidate{"--version", "print the version"})
		return r
	}

	for _, f := range path[len(path)-1].Flags {
		name := f.Names()[0]
		_, repeated := f.(*cli.StringSliceFlag)
		_, given := comp.Given[name]
		if given && !repeated {
			continue
		}
		if v, ok := f.(cli.VisibleFlag); ok && !v.IsVisible() {
			continue
		}
		usage := FlagRow(f)[1]
		r.Values = append(r.Values, candidate{"--" + name, usage})
	}
	return r
}

// FlagValues returns the candidate values of a flag, each preceded by prefix.
func (comp *Completer) FlagValues(path []*cli.Command, f cli.Flag, prefix, typed string) Completion {
	name := f.Names()[0]
	kind := Placeholder(f)
	if kind == "NAME" {
		kind = "" // NAME refers to the command's resource type only as a positional argument
	}
	return comp.valuesOf(path, typed, "--"+name, kind).After(prefix)
}

// ArgumentWord matches one placeholder in ArgsUsage, or a choice such as "bash|zsh". For "[NODE...]"
// it captures NODE and the ellipsis, and for "KEY=VALUE" only KEY.
var ArgumentWord = OnFirstUse(`([A-Z][A-Z-]*|[a-z]+(?:\|[a-z]+)+)[A-Z=]*(\.\.\.)?`)

// ArgumentPlaceholder returns the word for the nth argument in a command's ArgsUsage, or "".
func ArgumentPlaceholder(c *cli.Command, n int) string {
	words := ArgumentWord().FindAllStringSubmatch(strings.TrimPrefix(c.ArgsUsage, OptionalUser), -1)
	if len(words) == 0 {
		return ""
	}

	// Arguments beyond the last placeholder belong to it if it has an ellipsis.
	word := words[min(n, len(words)-1)]
	placeholder, ellipsis := word[1], word[2]
	if n >= len(words) && ellipsis == "" {
		return ""
	}
	return placeholder
}

// ArgumentValues returns the candidates for the nth argument, based on the placeholders in the
// command's ArgsUsage. It passes n to the completion function by setting comp.Argument.
func (comp *Completer) ArgumentValues(path []*cli.Command, n int, typed string) Completion {
	c := path[len(path)-1]
	if n == 0 && strings.HasPrefix(c.ArgsUsage, OptionalUser) {
		return comp.completeLogin(typed)
	}

	// Once a document or runbook is named, the arguments of "run" and "put" are its parameters.
	// The exception is the first argument of "put", which is the name to store.
	takesParameters := c.Name == "run" || (c.Name == "put" && n > 0)
	hasParameters := comp.Given["document"] != "" || comp.Given["runbook"] != ""
	if takesParameters && hasParameters {
		return comp.valuesOf(path, typed, "--param")
	}

	kind := ArgumentPlaceholder(c, n)
	if strings.Contains(kind, "|") {
		return Choices(strings.Split(kind, "|")...)
	}

	const everyArgument = "*"            // see Offer
	kind = strings.TrimSuffix(kind, "-") // complete KEY- (the syntax for removing a label) like KEY
	comp.Argument = n
	return comp.valuesOf(path, typed, everyArgument, kind)
}

// Choices returns candidates without descriptions.
func Choices(values ...string) Completion {
	return Completion{Values: operator.Map(values, func(v string) candidate { return candidate{Value: v} })}
}

// labelValues completes label keys and, after "KEY=", their values.
func (comp *Completer) labelValues(typed string) Completion {
	all := labelSource.Complete(comp, "").Values
	if strings.Contains(typed, "=") {
		return Completion{Values: all}
	}

	r := Completion{Mode: ModeNoSpace}
	for _, label := range all {
		key, _, _ := strings.Cut(label.Value, "=")
		if v := (candidate{Value: key + "="}); !slices.Contains(r.Values, v) {
			r.Values = append(r.Values, v)
		}
	}
	return r
}

// plainText truncates a description and blanks out characters that a terminal or shell could
// interpret.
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

// ShellWords splits an unfinished line as a shell would, without expanding
// anything. The last word is the one at the cursor; it may be empty.
func ShellWords(line string) []string {
	var words []string
	var word strings.Builder
	began := false   // a word has begun, even if it is still empty, as after ""
	quote := rune(0) // the quote that is open, if any
	escaped := false // the previous character was a backslash

	for _, r := range line {
		switch {
		case escaped:
			word.WriteRune(r)
			escaped = false
		case r == '\\' && quote != '\'':
			escaped = true
			began = true
		case quote != 0:
			if r == quote {
				quote = 0
			} else {
				word.WriteRune(r)
			}
		case r == '\'' || r == '"':
			quote = r
			began = true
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
