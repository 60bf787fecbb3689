package documentcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// parameters configures the subcommands that all kinds of definitions share, such as ls and show.
var parameters = &defverbs.Noun{
	Type: "Parameter", Name: "param", Example: "/app/db/url", Paths: true,
	Columns: []string{"VALUE"},
	Cells:   func(v *fleet.DefinitionView) []string { return []string{shortValue(v)} },
	Show: func(w io.Writer, v *fleet.DefinitionView) {
		display.WriteProperties(w, "value", shownValue(v))
		display.WriteProperties(w, "expires", definitions.ExpiryText(v))
	},
	LsFlags: []cli.Flag{
		opt.Search.Define("list only parameters whose name or description contains each word of `TEXT`"),
		opt.Exposed.Define("list only secrets that a former voter could have read, which you should rotate"),
	},
	Only: func(env *cmdenv.Env, c *cli.Context, api *client.Client, all []fleet.DefinitionView) ([]fleet.DefinitionView, error) {
		all = params.Search(all, opt.Search.Get(c))
		if !opt.Exposed.Get(c) {
			return all, nil
		}
		exposure, err := params.FindExposure(c.Context, api, all)
		env.WarningLines(exposure.Warnings)
		return exposure.Versions, err
	},
}

// ParamCommand returns "fleet param".
func ParamCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(definition.Parameter), "param grant NAME")
	own := []*cli.Command{
		env.Leaf(&cli.Command{
			Name: "put", ArgsUsage: "NAME [VALUE]  |  put NAME=VALUE...", Usage: "set parameters",
			Description: `Sets a parameter to VALUE, or to a value from a prompt, stdin or --file. A final
newline is removed, except from PEM and OpenSSH key files; --raw keeps every byte.

Multiple NAME=VALUE pairs are set atomically. The type, description and pattern are
kept unless you change them with a flag.

Every operator can read plaintext values. --secret encrypts the value on this
machine, and reading it requires the GetSecrets permission.

Examples:
  fleet param put /app/db/url postgres://db1/app
  fleet param put /app/hosts web1,web2 --type StringList
  fleet param put /app/motd < motd
  fleet param put /app/db/password --secret
  fleet param put /app/deploy-key --secret --file id_ed25519` + cmdenv.RequestExits,
			Flags: cmdenv.Flags([]cli.Flag{
				opt.Secret.Define("encrypt the value, which must come from a prompt, stdin or --file"),
				opt.File.Define("read the value from `FILE`"),
				remoterun.Opt.Raw.Define("store the exact bytes of the file or stdin, which must be UTF-8 text"),
				opt.Type.Define("set the type to `VALUE`: String, SecureString (same as --secret) or StringList (comma-separated) (default String)"),
				opt.Description.Define("set the description to `TEXT`"),
				opt.Pattern.Define("require values to match the regular expression `PATTERN`"),
				opt.IfVersion.Define("set the parameter only if its newest version is `N`; 0 means that it must not exist"),
			}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, 1, -1, paramPut),
		env.Leaf(&cli.Command{
			Name: "get", ArgsUsage: "NAME[:VERSION]...", Usage: "print parameter values",
			Description: `Prints parameter values. VERSION is a number or a label. Without an operator
credential, it reads what is granted to this host and account ("fleet param grant").

A newline follows each value, unless it is a key file that already ends in one.

Examples:
  fleet param get /app/db/url
  fleet param get /app/db/url:prod
  fleet param get /app/license --raw > license.txt` + cmdenv.RequestExits,
			Flags: append(cmdenv.ReadFlags(), remoterun.Opt.Raw.Define("print the exact bytes of one value, without adding a newline")),
		}, 1, -1, paramGet),
		env.Leaf(&cli.Command{
			Name: "tree", ArgsUsage: "[PATH]", Usage: "show parameters as a tree",
			Description: "Example:\n  fleet param tree /app" + cmdenv.RequestExits,
			Flags:       cmdenv.ReadFlags(),
		}, 0, 1, paramTree),
		env.Leaf(&cli.Command{
			Name: "env", ArgsUsage: "PATH...", Usage: "print parameters as shell variables",
			Description: `Prints an export statement for each parameter, named after its relative path:
/app/db/url becomes DB_URL. If several paths set a variable, the last one wins, with
a warning. Variables such as PATH, HOME and LD_PRELOAD also cause a warning.

Examples:
  fleet param env /app
  eval "$(fleet param env /app)"` + cmdenv.RequestExits,
			Flags: cmdenv.Flags(cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, 1, -1, paramEnv),
		env.Leaf(&cli.Command{
			Name: "exec", ArgsUsage: "PATH... -- COMMAND...", Usage: "run a local command with parameters as environment variables",
			Description: `Runs COMMAND on this machine and exits with its exit code. Without an operator
credential, it reads what is granted to this host and account ("fleet param grant"),
even while the voters are unreachable.

Variables and warnings are as for "fleet param env". If the second PATH is also an
executable file, it is treated as the command; add a trailing slash to prevent that.

Examples:
  fleet param exec /app -- ./server
  fleet param exec /common /app -- ./server` + cmdenv.RequestExits,
			Flags: cmdenv.Flags(cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, 2, -1, paramExec),
	}
	own = append(own, grantCommand(env))
	return &cli.Command{
		Name: "param", Aliases: []string{"params", "parameter", "parameters"}, Category: cmdenv.CategoryNouns, Usage: "manage parameters and secrets",
		Subcommands: append(own, defverbs.DefinitionVerbs(env, parameters)...),
	}
}

// valueInArguments reports whether param put got NAME VALUE or NAME=VALUE, and not only a NAME.
func valueInArguments(c *cli.Context) bool {
	return c.NArg() > 1 || strings.Contains(c.Args().First(), "=")
}

// readAssignments reads the arguments of param put.
func readAssignments(env *cmdenv.Env, c *cli.Context) ([]client.Change, error) {
	args := c.Args().Slice()
	change := func(name, value string) client.Change { return definitions.NewVersion(name, []byte(value), nil) }

	if opt.Secret.Get(c) && valueInArguments(c) {
		return nil, cmdenv.Usagef("cannot pass a secret as an argument: it would be visible to other local users and in the shell history").
			WithHint("use fleet param put NAME --secret, which prompts for the value or reads it from stdin or --file FILE")
	}
	if opt.File.IsSet(c) && valueInArguments(c) {
		return nil, cmdenv.Usagef("specify either a value argument or --file, not both")
	}

	if !strings.Contains(args[0], "=") {
		if len(args) > 2 {
			return nil, cmdenv.Usagef("fleet param put takes one value, got %d", len(args)-1).
				WithHint("quote a value that contains spaces; to set several parameters, use NAME=VALUE NAME=VALUE")
		}
		if len(args) == 2 {
			return []client.Change{change(args[0], args[1])}, nil
		}
		b, err := readValue(env, c, args[0])
		return []client.Change{change(args[0], string(b))}, err
	}

	var all []client.Change
	for i, arg := range args { // arg may be a secret, so errors must not include it
		name, value, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, cmdenv.Usagef("invalid argument %d: expected NAME=VALUE, like the first argument", i+1)
		}
		if slices.ContainsFunc(all, func(c client.Change) bool { return c.Name == name }) {
			return nil, cmdenv.Usagef("%s is set twice", name)
		}
		all = append(all, change(name, value))
	}
	return all, nil
}

func paramPut(env *cmdenv.Env, c *cli.Context) error {
	items, err := readAssignments(env, c)
	if err != nil {
		return err
	}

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
	if err := params.Prepare(items, given); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		opts := params.PutOptions{FromArguments: valueInArguments(c)}
		if opt.IfVersion.IsSet(c) {
			version := opt.IfVersion.Get(c)
			if version < 0 { // not an error, because release 0.4.0 accepts it
				env.WarningLines([]fleet.Warning{{
					Message: fmt.Sprintf("--if-version %d is treated as 0, so the parameter must not exist", version),
					Remedy:  "use 0, or omit --if-version to replace any version",
				}})
				version = 0
			}
			if uint64(version) > math.MaxUint32 {
				return cmdenv.Usagef("invalid --if-version %d: the number is too large", version)
			}
			opts.IfVersion = new(uint32(version))
		}
		done, err := params.Put(c.Context, api, items, opts)
		if err != nil {
			return err
		}

		for _, i := range items {
			if definitions.IsSecret(i.Attributes) {
				env.WarningLines(params.PlaintextWarnings(c.Context, api, i.Name))
			}
		}
		defverbs.WarnOfPinnedPuts(env, c, api, parameters.Type, done)
		return defverbs.PrintPut(env, c, done, func(string) string { return "" })
	})
}

func paramGet(env *cmdenv.Env, c *cli.Context) error {
	if remoterun.Opt.Raw.Get(c) && (c.NArg() > 1 || cmdenv.Opt.Output.Get(c) != cmdenv.FormTable) {
		return cmdenv.Usagef("--raw requires a single name and cannot be used with --output")
	}
	all, err := fetchParameters(env, c, paramQuery{names: c.Args().Slice(), decrypt: true})
	if err != nil {
		return err
	}

	value := &fleet.DescribeDefinitionsResult{Definitions: all}
	return env.Print(c, cmdenv.Result{Value: value, Names: definitions.Names(all), Table: func(w io.Writer) {
		for _, v := range all {
			fmt.Fprint(w, v.Content) // unescaped, because scripts read it
			if !remoterun.Opt.Raw.Get(c) && !params.IsKeyFile(v.Content) {
				fmt.Fprintln(w)
			}
		}
	}})
}

// A paramQuery selects the parameters under path, or those in names.
type paramQuery struct {
	path    string
	names   []string
	decrypt bool // return the values of secrets
}

// fetchParameters returns the selected parameters, and fails if there are none.
//
// There are two ways to read them: from the voters with an operator's credential, or from the
// local agent, which serves what is granted to this host. The commands that applications use
// (get, env and exec, which are those that decrypt) fall back from the first to the second.
func fetchParameters(env *cmdenv.Env, c *cli.Context, query paramQuery) ([]fleet.DefinitionView, error) {
	all, err := readAsOperator(env, c, query)
	if err != nil {
		if !query.decrypt || !shouldUseGrants(env, c, err) {
			return nil, withSecretsHint(err)
		}
		all, err = readAsHost(env, c, query, err)
		if err != nil {
			return nil, err
		}
	}

	if len(all) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "no parameters found under %s", query.path).WithHint("list them with: fleet param ls")
	}
	return all, nil
}

func readAsOperator(env *cmdenv.Env, c *cli.Context, query paramQuery) ([]fleet.DefinitionView, error) {
	api, err := env.Connect(c)
	if err != nil {
		return nil, err
	}
	defer api.Close()
	return params.Get(c.Context, api, query.path, query.names, query.decrypt)
}

// withSecretsHint adds a hint to err if the operator lacks the permission to read secrets.
func withSecretsHint(err error) error {
	if fleet.KindOf(err) != fleet.Denied || !fleet.MissingPermission.For(ops.GetSecrets.Name).In(err) {
		return err
	}
	return fleet.Errorf(fleet.Denied, "%w", err).WithHint("ask an authorized operator for the GetSecrets permission. To use this host's grant instead,\n" +
		"run without a credential: FLEET_CREDENTIAL= FLEET_CONTEXT= XDG_CONFIG_HOME=/nonexistent fleet param ...")
}

// fetchParametersUnder returns the parameters under query.path, and that path with a trailing slash.
func fetchParametersUnder(env *cmdenv.Env, c *cli.Context, query paramQuery) ([]fleet.DefinitionView, string, error) {
	prefix := strings.TrimRight(query.path, "/") + "/"
	if prefix[0] != '/' {
		return nil, "", cmdenv.Usagef("invalid path %q: must begin with /", query.path)
	}
	all, err := fetchParameters(env, c, paramQuery{path: prefix, decrypt: query.decrypt})
	return all, prefix, err
}

func paramTree(env *cmdenv.Env, c *cli.Context) error {
	all, path, err := fetchParametersUnder(env, c, paramQuery{path: c.Args().First()})
	if err != nil {
		return err
	}

	table := func(w io.Writer) { writeTree(w, path, all) }
	return env.Print(c, cmdenv.Result{Value: all, Names: definitions.Names(all), Table: table})
}

// writeTree writes the parameters under root, which must be sorted by name:
//
//	/app/
//	  db/
//	    url = postgres://db1/app
//	  motd = hello
func writeTree(w io.Writer, root string, all []fleet.DefinitionView) {
	fmt.Fprintln(w, root)
	indent := func(depth int) string { return strings.Repeat("  ", depth+1) }

	var previousDirs []string
	for i := range all {
		parts := strings.Split(strings.TrimPrefix(all[i].Name, root), "/")
		dirs, leaf := parts[:len(parts)-1], parts[len(parts)-1]

		// The folders that this name shares with the previous one are already printed.
		for depth := commonPrefixLength(dirs, previousDirs); depth < len(dirs); depth++ {
			fmt.Fprintf(w, "%s%s/\n", indent(depth), dirs[depth])
		}
		previousDirs = dirs

		line := fmt.Sprintf("%s%s = %s", indent(len(dirs)), leaf, shortValue(&all[i]))
		fmt.Fprintln(w, display.EscapeCell(line))
	}
}

func commonPrefixLength(a, b []string) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// shortValue returns as much of shownValue as a list shows.
func shortValue(v *fleet.DefinitionView) string {
	const columns = 60
	return display.Truncate(display.FirstLine(shownValue(v)), columns)
}

// shownValue returns a parameter's value for display, or a placeholder for a secret.
func shownValue(v *fleet.DefinitionView) string {
	if definitions.IsSecret(v.Attributes) {
		return "(sealed)"
	}
	return v.Content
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

// shouldUseGrants reports whether a failed operator read should fall back to this host's
// grants: either there is no credential, or it belongs to this host's fleet and there is no
// quorum.
func shouldUseGrants(env *cmdenv.Env, c *cli.Context, operatorErr error) bool {
	noQuorum := cmdenv.ExitCode(cmdenv.UnavailableAsNoQuorum(operatorErr)) == cmdenv.ExitNoQuorum
	if !noQuorum {
		return cmdenv.IsNoCredential(operatorErr)
	}

	cred, _, err := env.Credential(c)
	if err != nil {
		return false
	}
	host, err := env.Local(c).Status(c.Context)
	return err == nil && host.FleetId == cred.Fleet
}

// readAsHost reads the parameters granted to this host and account. operatorErr is the error from
// the attempt to read them as an operator.
func readAsHost(env *cmdenv.Env, c *cli.Context, query paramQuery, operatorErr error) ([]fleet.DefinitionView, error) {
	all, age, err := env.Local(c).Granted(c.Context, query.path, query.names)
	if err != nil {
		return nil, grantFailure(env, c, operatorErr, err)
	}

	if age > 0 {
		fmt.Fprintf(env.Err, "no voter is reachable: these cached values are %s old\n", age)
	}
	return params.FromHost(all, query.path), nil
}

// grantFailure chooses the error to report after both the operator's read and the host's failed.
func grantFailure(env *cmdenv.Env, c *cli.Context, operatorErr, hostErr error) error {
	switch fleet.KindOf(hostErr) {
	case fleet.Unavailable, fleet.Other:
		if !env.EnrolledHere(c.Context) {
			return operatorErr
		}
		// Print the error here, so that it does not get the hint to use --stale.
		code := env.Fail(cmdenv.UnavailableAsNoQuorum(hostErr))
		return cmdenv.ExitError(code)
	case fleet.Denied:
		if !cmdenv.IsNoCredential(operatorErr) {
			return operatorErr
		}
		return fleet.Errorf(fleet.Denied, "%w", hostErr).
			WithHint("an operator can grant this host access with: fleet param grant put PATH --label KEY=VALUE --user NAME")
	}
	return hostErr
}
