package cmdenv

import (
	"errors"
	"flag"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator"
)

// Find returns the command that has word as its name or alias, or nil.
func Find(commands []*cli.Command, word string) *cli.Command {
	for _, c := range commands {
		if c.Name == word || slices.Contains(c.Aliases, word) {
			return c
		}
	}
	return nil
}

// FindFlag looks up a flag of the command at path or, if the path is incomplete, of any
// subcommand in below.
func FindFlag(path, below []*cli.Command, name string) cli.Flag {
	if len(below) == 0 && len(path) > 0 {
		return FlagOf(path[len(path)-1], name)
	}
	for _, c := range below {
		if f := FlagOf(c, name); f != nil {
			return f
		}
		if f := FindFlag(nil, c.Subcommands, name); f != nil {
			return f
		}
	}
	return nil
}

// FlagOf returns the command's flag with a name or alias, or nil.
func FlagOf(c *cli.Command, name string) cli.Flag {
	for _, f := range c.Flags {
		if hasName(f, name) {
			return f
		}
	}
	return nil
}

// hasName avoids Flag.Names for the common types, because it runs a regular expression on each
// name. Every start of fleet searches thousands of flags.
func hasName(flag cli.Flag, name string) bool {
	switch f := flag.(type) {
	case *cli.BoolFlag:
		return f.Name == name || slices.Contains(f.Aliases, name)
	case *cli.StringFlag:
		return f.Name == name || slices.Contains(f.Aliases, name)
	case *cli.StringSliceFlag:
		return f.Name == name || slices.Contains(f.Aliases, name)
	default:
		return slices.Contains(f.Names(), name)
	}
}

// Names returns the names of commands.
func Names(commands []*cli.Command) []string {
	return operator.Map(commands, func(c *cli.Command) string { return c.Name })
}

// UnknownValue returns the usage error for a value that is not one of the choices.
var UnknownValue = operator.UnknownValue

// An Action is what a command does.
type Action func(env *Env, c *cli.Context) error

// Leaf completes the definition of a command without subcommands. Flag errors become usage
// errors, as does a wrong number of arguments. The action runs in this environment.
func (e *Env) Leaf(c *cli.Command, args ArgCount, action Action) *cli.Command {
	c.OnUsageError = func(_ *cli.Context, err error, _ bool) error {
		// The flag package reports: invalid boolean value "VALUE" for -NAME: parse error.
		text := err.Error()
		if _, flag, ok := strings.Cut(text, "\" for -"); ok && strings.HasPrefix(text, "invalid boolean value") {
			// Omit the value, which may be a secret: --secret=...
			text = "--" + strings.TrimSuffix(flag, ": parse error") + " takes no value"
		}
		return Usagef("%s: %s", c.HelpName, text)
	}

	c.HideHelp = true
	c.Action = func(ctx *cli.Context) error {
		n := ctx.Args().Len()
		switch {
		case n < args.min:
			return Usagef("fleet %s requires %s", CommandName(ctx), c.ArgsUsage).WithHint("fleet %s --help", CommandName(ctx))
		case n > args.max:
			return Usagef("fleet %s does not take the argument %q", CommandName(ctx), ctx.Args().Get(args.max)).
				WithHint("fleet %s --help", CommandName(ctx))
		}

		err := action(e, ctx)
		return addStaleHint(ctx, err)
	}
	return c
}

// addStaleHint adds a hint about --stale to a read that failed for lack of a quorum.
func addStaleHint(ctx *cli.Context, err error) error {
	if fleet.KindOf(err) != fleet.NoQuorum || FlagOf(ctx.Command, "stale") == nil || Opt.Stale.Get(ctx) {
		return err
	}
	var e *fleet.Error
	if !errors.As(err, &e) || strings.Contains(fleet.HintOf(err), "--stale") {
		return err
	}

	hint := strings.TrimPrefix(fleet.HintOf(err)+"; to read one host's possibly outdated copy, use --stale", "; ")
	return fleet.Errorf(e.Kind, "%w", err).WithHint("%s", hint)
}

// CommandName is the path of the running command: "node ls".
func CommandName(ctx *cli.Context) string {
	return strings.TrimPrefix(ctx.Command.HelpName, "fleet ")
}

// Command categories in the top-level help.
const (
	CategoryDaily = "Common commands:"
	CategoryHost  = "Setup and maintenance:"
	CategoryMe    = "Client configuration:"
	CategoryNouns = "Management commands:"
)

// RequestExits is the help text on exit codes for commands that only make API requests.
const RequestExits = `

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
64 usage error`

// FlagRow returns a flag's syntax and usage text for the help. The backquoted word in the
// usage text names its value.
func FlagRow(f cli.Flag) [2]string {
	usage := FlagUsage(f)
	value := ""
	if _, isBool := f.(*cli.BoolFlag); !isBool {
		value = " " + FirstOf(ValueName(usage), "VALUE")
	}

	long := f.Names()[0]
	text := "    --" + long + value
	for _, n := range f.Names()[1:] {
		if len(n) == 1 {
			text = "-" + n + ", --" + long + value
		}
	}
	return [2]string{text, strings.ReplaceAll(usage, "`", "")}
}

// FlagUsage returns a flag's usage text, with its backquotes.
func FlagUsage(f cli.Flag) string {
	if doc, ok := f.(cli.DocGenerationFlag); ok {
		return doc.GetUsage()
	}
	return ""
}

// Placeholder returns the word for a flag's value in the help, such as FILE.
func Placeholder(f cli.Flag) string { return ValueName(FlagUsage(f)) }

// ValueName returns the backquoted word in a flag's usage text.
func ValueName(usage string) string {
	_, rest, _ := strings.Cut(usage, "`")
	name, _, ok := strings.Cut(rest, "`")
	if !ok {
		return ""
	}
	return name
}

// Flags joins lists of flags.
func Flags(lists ...[]cli.Flag) []cli.Flag { return slices.Concat(lists...) }

// WithArgs returns a context that has the flags of c and other arguments.
func WithArgs(c *cli.Context, args []string) *cli.Context {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	_ = set.Parse(append([]string{"--"}, args...)) // there are no flags to reject
	return cli.NewContext(c.App, set, c)
}
