package cmdenv

// At each Tab, the shell's completion script runs "fleet __complete" with the unfinished command
// line: either split into words after "--", or as one string after "--line". The output is a mode,
// followed by one candidate per line, with a tab before its description.
//
// Commands and flags are completed from the command tree. Values are completed by their placeholder
// in the help, such as HOST or FILE, for which a command registers a function with Env.Offer.
// completeline.go decides which of these the last word is.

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
		lastItem := strings.LastIndexByte(typed, ',') + 1
		candidates := item(c, typed[lastItem:])
		return candidates.After(typed[:lastItem])
	}
}

// Choices returns candidates without descriptions.
func Choices(values ...string) Completion {
	return Completion{Values: operator.Map(values, func(v string) candidate { return candidate{Value: v} })}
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
