package cmdenv

import (
	"strings"

	"github.com/urfave/cli/v2"
)

// This file works out what the last word of an unfinished command line is, and so how to complete
// it. It reads the earlier words to find the command, its flags and its arguments. For example:
//
//	fleet node s        a subcommand of "fleet node"
//	fleet node ls --s   the name of a flag
//	fleet node ls -o j  the value of --output
//	fleet node show w   the first argument, whose placeholder in the help is NODE
//
// "fleet run" is special. Unless a flag selects the hosts, its first argument does, and the words
// after that are a remote command, whose flags are not fleet's.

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
