package documentcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
)

// "fleet param put" takes NAME VALUE, several NAME=VALUE pairs, or only a NAME. In the last form, the
// value comes from a prompt, stdin or --file. That is the only form for a secret, because other
// local users can see a process's arguments.

// valueInArguments reports whether param put got NAME VALUE or NAME=VALUE, and not only a NAME.
func valueInArguments(c *cli.Context) bool {
	return c.NArg() > 1 || strings.Contains(c.Args().First(), "=")
}

// readAssignments reads the arguments of param put.
func readAssignments(env *cmdenv.Env, c *cli.Context) ([]client.Change, error) {
	if opt.Secret.Get(c) && valueInArguments(c) {
		return nil, cmdenv.Usagef("cannot pass a secret as an argument: it would be visible to other local users and in the shell history").
			WithHint("use fleet param put NAME --secret, which prompts for the value or reads it from stdin or --file FILE")
	}
	if opt.File.IsSet(c) && valueInArguments(c) {
		return nil, cmdenv.Usagef("specify either a value argument or --file, not both")
	}

	args := c.Args().Slice()
	if strings.Contains(args[0], "=") {
		return parseAssignments(args)
	}

	name := args[0]
	if len(args) > 2 {
		return nil, cmdenv.Usagef("fleet param put takes one value, got %d", len(args)-1).
			WithHint("quote a value that contains spaces; to set several parameters, use NAME=VALUE NAME=VALUE")
	}
	if len(args) == 2 {
		return []client.Change{newValue(name, args[1])}, nil
	}
	value, err := readValue(env, c, name)
	if err != nil {
		return nil, err
	}
	return []client.Change{newValue(name, string(value))}, nil
}

// newValue returns the change that sets a parameter, as yet without attributes.
func newValue(name, value string) client.Change {
	return definitions.NewVersion(name, []byte(value), nil)
}

// parseAssignments parses arguments of the form NAME=VALUE.
func parseAssignments(args []string) ([]client.Change, error) {
	var all []client.Change
	for i, arg := range args { // arg may be a secret, so errors must not include it
		name, value, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, cmdenv.Usagef("invalid argument %d: expected NAME=VALUE, like the first argument", i+1)
		}
		if slices.ContainsFunc(all, func(c client.Change) bool { return c.Name == name }) {
			return nil, cmdenv.Usagef("%s is set twice", name)
		}
		all = append(all, newValue(name, value))
	}
	return all, nil
}

// attributesOfFlags returns the attributes that flags set. A parameter keeps its other attributes.
func attributesOfFlags(c *cli.Context) map[string]string {
	attributeOfFlag := map[string]string{
		opt.Type.Name:        definition.ParameterType,
		opt.Description.Name: definition.ParameterDescription,
		opt.Pattern.Name:     definition.ParameterPattern,
	}
	given := map[string]string{}
	for flag, key := range attributeOfFlag {
		if c.IsSet(flag) {
			given[key] = c.String(flag)
		}
	}
	if opt.Secret.Get(c) {
		given[definition.ParameterType] = definition.TypeSecureString
	}
	return given
}

// readIfVersion returns the value of --if-version, or nil if it is not set.
func readIfVersion(c *cli.Context) (*uint32, error) {
	if !opt.IfVersion.IsSet(c) {
		return nil, nil
	}

	version := opt.IfVersion.Get(c)
	if version < 0 || int64(version) > math.MaxUint32 {
		return nil, cmdenv.Usagef("invalid --if-version %d: expected a version, or 0 if the parameter must not exist", version)
	}
	return new(uint32(version)), nil
}

func paramPut(env *cmdenv.Env, c *cli.Context) error {
	items, err := readAssignments(env, c)
	if err != nil {
		return err
	}
	if err := params.Prepare(items, attributesOfFlags(c)); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		ifVersion, err := readIfVersion(c)
		if err != nil {
			return err
		}
		names := operator.Map(items, func(i client.Change) string { return i.Name })
		findImpact := associations.ImpactOfValues
		if attributesOfFlags(c)[definition.ParameterType] == definition.TypeSecureString {
			findImpact = associations.ImpactOfSecrets
		}
		impact := findImpact(c.Context, api, names)
		if err := confirmRepeats(env, c, impact.Repeats); err != nil {
			return err
		}

		opts := params.PutOptions{FromArguments: valueInArguments(c), IfVersion: ifVersion}
		done, err := params.Put(c.Context, api, items, opts)
		if err != nil {
			return err
		}

		for _, i := range items {
			if definitions.IsSecret(i.Attributes) {
				env.WarningLines(params.PlaintextWarnings(c.Context, api, i.Name))
			}
		}
		if slices.ContainsFunc(done, func(d definitions.PutResult) bool { return !d.Unchanged }) {
			env.WarningLines(impact.Retries)
		}
		defverbs.WarnOfPinnedPuts(env, c, api, parameters.Type, done)
		noSummary := func(string) string { return "" }
		return defverbs.PrintPut(env, c, done, noSummary)
	})
}

// confirmRepeats names the associations that are meant to run once, and that a new value runs again.
// Like "fleet state put", it asks only at a terminal.
func confirmRepeats(env *cmdenv.Env, c *cli.Context, names []string) error {
	for _, name := range names {
		env.Notes([]string{"a new value runs association " + name + " again, also on the hosts that have already applied it"})
	}
	if len(names) == 0 || !env.InTTY {
		return nil
	}
	return env.ConfirmUnlessYes(c, "Store the value?")
}

// readValue prompts for the value of a parameter, or reads it from a file or stdin.
func readValue(env *cmdenv.Env, c *cli.Context, name string) ([]byte, error) {
	file := opt.File.Get(c)
	if file == "" && env.InTTY {
		return promptForValue(env, c, name)
	}

	value, err := readValueFile(env, c, cmdenv.FirstOf(file, "-"))
	if err != nil {
		return nil, fmt.Errorf("value of %s: %w", name, err)
	}
	return value, nil
}

// promptForValue asks for the value of a parameter. A secret must be typed twice.
func promptForValue(env *cmdenv.Env, c *cli.Context, name string) ([]byte, error) {
	first, err := env.Secret("Value of " + name + ": ")
	if err != nil {
		return nil, err
	}
	if !opt.Secret.Get(c) {
		return first, nil
	}

	again, err := env.Secret("Repeat the value: ")
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(first, again) {
		return nil, fleet.Errorf(fleet.Invalid, "the values do not match").WithHint("for a value with several lines, use --file FILE")
	}
	return first, nil
}

func readValueFile(env *cmdenv.Env, c *cli.Context, path string) ([]byte, error) {
	limit := int64(entry.MaxDocument)
	if opt.Secret.Get(c) {
		limit = secrets.MaxValue
	}
	b, err := env.ReadEncoded(path, limit)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && pathErr.Op == "open" {
		// Omit the path: the user may have passed the secret value by mistake.
		return nil, fmt.Errorf("cannot open --file: %w", pathErr.Err)
	}
	if err != nil {
		return nil, err
	}

	if remoterun.Opt.Raw.Get(c) {
		return b, nil
	}
	return params.TextValue(b)
}
