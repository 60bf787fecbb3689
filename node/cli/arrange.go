package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/documentcmd"
	"fleet/node/cli/servecmd"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// line is a parsed command line: the command, its flags and its arguments.
type line struct {
	path  []*cli.Command // the command and its subcommands, such as node and ls
	flags []string       // each as --name or --name=value, with its long name
	rest  []string       // the arguments
	help  bool

	helpFlag bool   // "--help" rather than "fleet help"
	helpAll  bool   // "fleet help all"
	dashes   bool   // there was a double dash
	hosts    string // for run: the positional hosts argument, also added to flags as --node
}

// args returns the line in the order that urfave/cli expects: flags first, then a double dash
// so that no argument is parsed as a flag.
func (l *line) args() []string {
	return slices.Concat([]string{"fleet"}, cmdenv.Names(l.path), l.flags, []string{"--"}, l.rest)
}

// arrange finds the command and moves all its flags before its arguments. Everything after a
// double dash is an argument. For run and exec, so is everything
// from the first word of the remote command, because later flags belong to that command.
// Unknown commands and flags are reported here, with suggestions.
//
// urfave/cli needs this, because it stops reading flags at the first argument. For example:
//
//	typed:    fleet node show web1 -o json
//	arranged: fleet node show --output=json -- web1
func arrange(tree []*cli.Command, args []string) (*line, error) {
	l := &line{}
	below, err := l.addArgs(tree, args)
	if err != nil {
		return nil, err
	}

	if l.help {
		return l, nil
	}
	if len(l.path) == 0 {
		l.help = true // top-level help
		return l, nil
	}

	if len(below) > 0 {
		return nil, cmdenv.Usagef("%s requires a subcommand: %s", l.name(), strings.Join(cmdenv.Names(below), ", ")).
			WithHint("%s --help", l.name())
	}
	if slices.Contains(l.overridden(), "where") {
		return nil, cmdenv.Usagef("--where is given more than once, but only one would narrow the selection").
			WithHint("combine the conditions in one query, with AND or INTERSECT")
	}
	return l, l.checkFlags()
}

// addArgs sorts args into the line's command, flags and arguments. It returns the subcommands that
// another word could name, or nil after a leaf command.
func (l *line) addArgs(tree []*cli.Command, args []string) ([]*cli.Command, error) {
	below := tree
	for i := 0; i < len(args); i++ {
		arg := args[i]
		switch {
		case arg == "--":
			l.addAfterDashes(args[i+1:])
			return below, nil

		case arg == "-h" || arg == "--help":
			l.help = true
			l.helpFlag = true

		case arg == "--version" && len(l.path) == 0:
			l.path = append(l.path, cmdenv.Find(tree, "version"))
			below = nil

		case len(arg) > 1 && arg[0] == '-':
			tookNext, err := l.addFlag(below, args[i:])
			if err != nil {
				return nil, err
			}
			if tookNext {
				i++
			}

		case below != nil: // the command is not complete yet
			next, err := l.addCommandWord(below, arg)
			if err != nil {
				return nil, err
			}
			below = next

		case l.path[0].Name == "run" && !runsDocument(l.flags, args[i:]):
			consumed, err := l.consumeRunArgument(args[i:])
			if err != nil {
				return nil, err
			}
			if !consumed { // the remote command starts here
				l.rest = append(l.rest, args[i:]...)
				return below, nil
			}

		case l.command() == "exec" && len(l.rest) == 1: // the program starts here
			l.rest = append(l.rest, args[i:]...)
			return below, l.checkProgramFlags(args[i:])

		case l.path[0].Name == "aws":
			return nil, cmdenv.Usagef("fleet aws requires -- before the program").WithHint("%s", servecmd.AWSHint(arg))

		default:
			l.rest = append(l.rest, arg)
		}
	}
	return below, nil
}

// addCommandWord adds a word in a place where one of the commands below is expected. It returns
// the commands that the next word can name.
func (l *line) addCommandWord(below []*cli.Command, word string) ([]*cli.Command, error) {
	atTop := len(l.path) == 0
	if atTop && word == "help" {
		l.help = true
		return below, nil
	}
	if atTop && word == "all" && l.help {
		l.helpAll = true
		return below, nil
	}

	if c := cmdenv.Find(below, word); c != nil {
		l.path = append(l.path, c)
		return c.Subcommands, nil
	}

	// "param grant /app/" is short for "param grant put /app/".
	if !atTop && l.leaf().Name == documentcmd.GrantVerb && strings.HasPrefix(word, "/") {
		l.path = append(l.path, cmdenv.Find(below, "put"))
		l.rest = append(l.rest, word)
		return nil, nil
	}
	return nil, unknownCommand(l, below, word)
}

// addAfterDashes adds the arguments that follow a double dash.
func (l *line) addAfterDashes(args []string) {
	l.dashes = true
	l.joinPaths(args)

	// These commands take arguments before and after "--", so keep it.
	if name := l.name(); name == "fleet window put" || name == "fleet state put" {
		l.rest = append(l.rest, "--")
	}
	l.rest = append(l.rest, args...)
}

// addFlag adds the flag args[0] under its long name. It reports whether args[1] was its value.
func (l *line) addFlag(below []*cli.Command, args []string) (tookNext bool, err error) {
	arg := args[0]
	bare := strings.TrimLeft(arg, "-")
	name, value, hasValue := strings.Cut(bare, "=")

	// A one-letter name requires exactly one dash, and a longer name two.
	dashes := "-"
	if len(name) > 1 {
		dashes = "--"
	}
	flag := cmdenv.FindFlag(l.path, below, name)
	if flag == nil || arg != dashes+bare {
		return false, unknownFlag(l, arg, name)
	}

	given := "--" + flag.Names()[0]
	_, isBool := flag.(*cli.BoolFlag)
	if hasValue {
		given += "=" + value
	} else if !isBool {
		if len(args) == 1 {
			return false, cmdenv.Usagef("%s requires a value", arg)
		}
		if err := l.checkSeparateValue(below, given, args[1]); err != nil {
			return false, err
		}
		given += "=" + args[1]
		tookNext = true
	}

	l.flags = append(l.flags, given)
	return tookNext, nil
}

func (l *line) name() string {
	return strings.Join(append([]string{"fleet"}, cmdenv.Names(l.path)...), " ")
}

// command returns the command's name without "fleet", such as "node ls".
func (l *line) command() string { return strings.Join(cmdenv.Names(l.path), " ") }

// leaf returns the last command of the path.
func (l *line) leaf() *cli.Command { return l.path[len(l.path)-1] }

// values returns the values given for a flag.
func (l *line) values(name string) (values []string) {
	for _, f := range l.flags {
		if value, ok := strings.CutPrefix(f, "--"+name+"="); ok {
			values = append(values, value)
		}
	}
	return values
}

// value returns the last value given for a flag, or "".
func (l *line) value(name string) string {
	values := l.values(name)
	if len(values) == 0 {
		return ""
	}
	return values[len(values)-1]
}

// enabled reports whether a boolean flag is on.
func (l *line) enabled(name string) bool {
	if on, err := strconv.ParseBool(l.value(name)); err == nil {
		return on
	}
	return slices.Contains(l.flags, "--"+name)
}

// checkFlags rejects flags given before the command that belong to a different command.
func (l *line) checkFlags() error {
	for _, f := range l.flags {
		name, _, _ := strings.Cut(strings.TrimPrefix(f, "--"), "=")
		if cmdenv.FlagOf(l.leaf(), name) == nil {
			return unknownFlag(l, "--"+name, name)
		}
	}
	return nil
}

// unknownFlag returns the error for arg, whose flag is name, with a hint about the likely mistake.
func unknownFlag(l *line, arg, name string) error {
	typed, _, _ := strings.Cut(arg, "=") // the value may be a secret
	err := cmdenv.Usagef("%s has no flag %q", l.name(), typed)

	var known []string
	if len(l.path) > 0 {
		c := l.leaf()
		for _, f := range c.Flags {
			known = append(known, f.Names()[0])
		}

		if c.Name == "exec" && len(l.rest) > 1 { // fleet param exec /app ls -l
			return err.WithHint("put -- before the program: %s %s -- %s %s ...",
				l.name(), cmdenv.ShellWord(l.rest[0]), cmdenv.ShellWord(l.rest[1]), typed)
		}
		isNumber := strings.Trim(name, "0123456789.") == ""
		if isNumber && c.Name != "run" { // fleet param put /app/offset -5
			return err.WithHint("put -- before an argument that starts with a dash")
		}
		isFleetRun := c.Name == "run" && len(l.path) == 1 // not "fleet runbook run"
		if isFleetRun && nodeset.Nearest(known, name) == "" {
			return err.WithHint("put the remote command after --: fleet run --all -- uname -r")
		}
	}

	longer := slices.DeleteFunc(slices.Clone(known), func(flag string) bool { return !strings.HasPrefix(flag, name+"-") })
	if len(longer) > 1 { // fleet cp --exclude
		return err.WithHint("use --%s", strings.Join(longer, " or --"))
	}
	if s := nodeset.Nearest(known, name); s != "" {
		return err.WithHint("did you mean --%s?", s)
	}
	return err.WithHint("%s --help", l.name())
}

// dashNotes reports arguments before -- that look like flags mangled by a word processor.
func dashNotes(args []string) (notes []string) {
	for _, arg := range args {
		if arg == "--" {
			break
		}
		const enDash, emDash = "\u2013", "\u2014"
		name, _, _ := strings.Cut(arg, "=")
		if strings.HasPrefix(name, enDash) || strings.HasPrefix(name, emDash) {
			notes = append(notes, fmt.Sprintf("%.40q starts with an en or em dash and is not read as a flag; retype it with hyphens (--)", name))
		}
	}
	return notes
}

// flagNotes returns warnings about flags that probably do not do what the user intended. Flag
// values can be secret, so the warnings quote only those of --label.
func (l *line) flagNotes() (notes []string) {
	for _, f := range l.flags {
		text, ok := strings.CutPrefix(f, "--label=")
		if !ok || cmdenv.ActsOnLabels(l.command()) {
			continue
		}
		if split := targets.SplitLabels(text); split != text {
			notes = append(notes, fmt.Sprintf("--label %s is read as one label; for several labels, use --label %s", text, split))
		}
	}

	for _, name := range l.overridden() {
		notes = append(notes, fmt.Sprintf("--%s is given more than once; only the last value is used", name))
	}
	return notes
}

// overridden returns the flags that take one value, but were given several.
func (l *line) overridden() (flags []string) {
	values := map[string]string{}
	for _, f := range l.flags {
		name, value, _ := strings.Cut(strings.TrimPrefix(f, "--"), "=")
		_, single := cmdenv.FindFlag(l.path, nil, name).(*cli.StringFlag)
		old, seen := values[name]
		changed := seen && old != value
		if single && changed && !slices.Contains(flags, name) {
			flags = append(flags, name)
		}
		values[name] = value
	}
	return flags
}
