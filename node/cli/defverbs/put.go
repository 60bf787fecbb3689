package defverbs

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/window"
)

// PrintPut prints the result of a put for each definition.
func PrintPut(env *cmdenv.Env, c *cli.Context, done []definitions.PutResult, about func(name string) string) error {
	names := operator.Map(done, func(d definitions.PutResult) string { return d.Name })
	return env.Print(c, cmdenv.Result{Value: done, Names: names, Table: func(w io.Writer) {
		for _, d := range done {
			text := about(d.Name)
			if d.Unchanged {
				text = "unchanged"
			}
			line := fmt.Sprintf("%s version %d, %s", d.Name, d.Version, text)
			line = strings.TrimRight(line, ", ") // text may be empty
			fmt.Fprintln(w, display.EscapeCell(line))
		}
	}})
}

// ByFieldFlag attributes an error about a field to the flag that sets it. flagOf maps fields to flags.
func ByFieldFlag(flagOf map[string]string, err error) error {
	field, ok := errors.AsType[*window.FieldError](err)
	switch {
	case !ok:
		return err
	case fleet.KindOf(err) == fleet.Invalid:
		return cmdenv.Usagef("--%s: %s", flagOf[field.Field], field.Err).WithHint("%s", cmdenv.HintOf(err))
	}
	return window.InField("--"+flagOf[field.Field], field.Err)
}

// PutLine holds the arguments of a "put" command.
type PutLine struct {
	Noun                string
	Name, Path          string
	Parameters, Command []string
	OwnerOnly           bool
}

// PutInput is a window or association as the command line gives it.
type PutInput[T any] struct {
	Name    string
	Content *T                // of a file; if this and Apply are nil, the stored content stays
	Apply   func(*T) error    // of flags; see Edit
	Explain func(error) error // attributes an error to its flag or file
	File    definitions.File

	// These fields can be set in the file as well as by flags.
	Owner  fleet.OperatorName
	Paused bool
}

// FromFlags returns the input of a put with flags, after checking them as far as is possible without a connection.
func FromFlags[T any](c *cli.Context, name string, apply func(*T) error, explain func(error) error) (PutInput[T], error) {
	return PutInput[T]{Name: name, Apply: apply, Explain: explain}, Edit[T]{Apply: apply}.Check(c)
}

// Result returns the content to store, after calling complete with it. It is nil if the stored content stays.
func (in PutInput[T]) Result(env *cmdenv.Env, c *cli.Context, api *client.Client, typ string,
	parse func([]byte) (*T, error), complete func(*T) error) (*T, error) {
	switch {
	case in.Apply != nil:
		return Edit[T]{Apply: in.Apply, Complete: complete}.OfDefinition(env, c, api, typ, in.Name, parse)
	case in.Content != nil && complete != nil:
		return in.Content, complete(in.Content)
	}
	return in.Content, nil
}

// ReadPutFile reads and parses the file given to a "put" command. parse may leave
// PutInput.Explain nil.
func ReadPutFile[T any](env *cmdenv.Env, c *cli.Context, l PutLine, parse func([]byte) (PutInput[T], error)) (in PutInput[T], _ error) {
	if err := CheckNoMerge(c); err != nil {
		return in, err
	}
	base, content, err := env.ReadDefinition(l.Path)
	if err != nil {
		return in, err
	}
	if in, err = parse(content); err != nil {
		return in, fleet.Errorf(fleet.Invalid, "%s: %w", l.Path, err)
	}

	in.File = definitions.File{Path: l.Path, Content: content}

	// Add the file's path to whatever explanation the parser gives.
	explainInFile := in.Explain
	in.Explain = func(err error) error {
		if explainInFile != nil {
			err = explainInFile(err)
		}
		return fmt.Errorf("%s: %w", l.Path, err)
	}

	in.Name = cmdenv.FirstOf(l.Name, in.Name, base)
	if in.Name == "" {
		return in, cmdenv.Usagef("the %s on stdin has no name", l.Noun).WithHint("fleet %s put NAME --file -", l.Noun)
	}
	return in, nil
}

// FlagGroup is flags that have an effect only if a condition is met.
type FlagGroup struct {
	flags    []string
	requires string
	met      bool
}

// CheckTaskFlags rejects flags that would have no effect.
func CheckTaskFlags(c *cli.Context, groups []FlagGroup) error {
	for _, group := range groups {
		for _, name := range group.flags {
			if c.IsSet(name) && !group.met {
				return cmdenv.Usagef("--%s requires %s", name, group.requires)
			}
		}
	}
	return nil
}

// ForNames is like Connected, for a command whose arguments are names of windows or
// associations, or IDs of runs.
func ForNames(action func(*cmdenv.Env, *cli.Context, *client.Client) error) cmdenv.Action {
	return func(env *cmdenv.Env, c *cli.Context) error {
		for _, name := range c.Args().Slice() {
			if err := window.CheckName(name); err != nil {
				return err
			}
		}
		return cmdenv.Connected(action)(env, c)
	}
}

// Require returns flags that can be given only if a condition is met.
func Require(requires string, met bool, flags ...flagdef.Flag) FlagGroup {
	return FlagGroup{flags: flagdef.Names(flags...), requires: requires, met: met}
}
