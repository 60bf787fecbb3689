package documentcmd

import (
	"fmt"
	"io"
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
	"fleet/node/spec/definition"
)

// A parameter is a versioned value with a path as its name, such as /app/db/url. A secret is a
// parameter whose value is encrypted. This file defines "fleet param", and prints parameters.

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
	Only: filterParameters,
}

// filterParameters applies --search and --exposed to the list of "fleet param ls".
func filterParameters(env *cmdenv.Env, c *cli.Context, api *client.Client, all []fleet.DefinitionView) ([]fleet.DefinitionView, error) {
	all = params.Search(all, opt.Search.Get(c))
	if !opt.Exposed.Get(c) {
		return all, nil
	}
	exposure, err := params.FindExposure(c.Context, api, all)
	env.WarningLines(exposure.Warnings)
	return exposure.Versions, err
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
machine, and reading it requires the GetSecrets permission. What looks like a
password, token or private key needs either --secret or --type String.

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
				cmdenv.Opt.Yes.Define("do not ask before running an association with the schedule once or boot again", "y"),
			}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.MinArgs(1), paramPut),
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
		}, cmdenv.MinArgs(1), paramGet),
		env.Leaf(&cli.Command{
			Name: "tree", ArgsUsage: "[PATH]", Usage: "show parameters as a tree",
			Description: "Example:\n  fleet param tree /app" + cmdenv.RequestExits,
			Flags:       cmdenv.ReadFlags(),
		}, cmdenv.OptionalArg, paramTree),
		env.Leaf(&cli.Command{
			Name: "env", ArgsUsage: "PATH...", Usage: "print parameters as shell variables",
			Description: `Prints an export statement for each parameter, named after its relative path:
/app/db/url becomes DB_URL. If several paths set a variable, the last one wins, with
a warning. Variables such as PATH, HOME and LD_PRELOAD also cause a warning.

Examples:
  fleet param env /app
  eval "$(fleet param env /app)"` + cmdenv.RequestExits,
			Flags: cmdenv.Flags(cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.MinArgs(1), paramEnv),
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
		}, cmdenv.MinArgs(2), paramExec),
	}
	own = append(own, grantCommand(env))
	return &cli.Command{
		Name: "param", Aliases: []string{"params", "parameter", "parameters"}, Category: cmdenv.CategoryNouns, Usage: "manage parameters and secrets",
		Subcommands: append(own, defverbs.DefinitionVerbs(env, parameters)...),
	}
}

func paramGet(env *cmdenv.Env, c *cli.Context) error {
	if remoterun.Opt.Raw.Get(c) && (c.NArg() > 1 || cmdenv.Opt.Output.Get(c) != cmdenv.FormTable) {
		return cmdenv.Usagef("--raw requires a single name and cannot be used with --output")
	}
	all, err := fetchParameters(env, c, paramQuery{names: c.Args().Slice(), decrypt: true})
	if err != nil {
		return err
	}
	if err := protectSecrets(env, all); err != nil {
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
