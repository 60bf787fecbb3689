package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
)

var parameters = &noun{
	typ: "Parameter", name: "param", example: "/app/db/url", paths: true,
	columns: []string{"VALUE"},
	cells:   func(v *fleet.DefinitionView) []string { return []string{cut(firstLine(shownValue(v)), 60)} },
	show:    func(w io.Writer, v *fleet.DefinitionView) { properties(w, "value", shownValue(v)) },
	lsFlags: []cli.Flag{&cli.BoolFlag{Name: "exposed", Usage: "only secrets that somebody could read who votes no more: change them"}},
	only: func(c *cli.Context, api *client.Client, all []fleet.DefinitionView) ([]fleet.DefinitionView, error) {
		if !c.Bool("exposed") {
			return all, nil
		}
		_, exposed, err := params.Exposed(c.Context, api, all)
		return exposed, err
	},
}

func (e *env) paramCommand() *cli.Command {
	read := func() []cli.Flag { return flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()) }
	own := []*cli.Command{
		leaf(&cli.Command{
			Name: "put", ArgsUsage: "NAME [VALUE]  |  put NAME=VALUE...", Usage: "set parameters",
			Description: `Without a VALUE, fleet prompts for it or reads stdin or --file. The final newline is
removed, except from PEM and OpenSSH key files; --raw keeps every byte.

Several NAME=VALUE are set together or not at all. Type, description and pattern
stay what they are unless a flag changes them.

Every operator can read the values, but those of --secret: they are sealed on this
machine. Who may read them needs the permission GetSecrets.

Examples:
  fleet param put /app/db/url postgres://db1/app
  fleet param put /app/hosts web1,web2 --type StringList
  fleet param put /app/motd < motd
  fleet param put /app/db/password --secret
  fleet param put /app/deploy-key --secret --file id_ed25519` + definitionExits,
			Flags: flags([]cli.Flag{
				&cli.BoolFlag{Name: "secret", Usage: "seal the value; it is asked for or read, and never an argument"},
				&cli.StringFlag{Name: "file", Usage: "read the value from `FILE`"},
				&cli.BoolFlag{Name: "raw", Usage: "store the exact bytes of the file or stdin, which must be UTF-8 text"},
				&cli.StringFlag{Name: "type", Usage: "String, SecureString as --secret, or StringList, whose elements are parted by commas (`VALUE`, default String)"},
				&cli.StringFlag{Name: "description", Usage: "`TEXT` that is kept with it"},
				&cli.StringFlag{Name: "pattern", Usage: "`PATTERN` that values must match, a regular expression"},
				&cli.IntFlag{Name: "if-version", Usage: "set it only while its newest version is `N`; 0: while there is none"},
			}, outputFlag(), clientFlags(), timeoutFlag()),
		}, 1, -1, e.paramPut),
		leaf(&cli.Command{
			Name: "get", ArgsUsage: "NAME[:VERSION]...", Usage: "print values, one a line",
			Description: `VERSION is a number or a label. Without an operator's credential it reads what a
grant gives this host and your account ("fleet param grant").

A newline follows each value, unless it is a key file that already ends in one.

Examples:
  fleet param get /app/db/url
  fleet param get /app/db/url:prod
  fleet param get /app/license --raw > license.txt` + definitionExits,
			Flags: append(read(), &cli.BoolFlag{Name: "raw", Usage: "print the exact bytes of one value, without adding a newline"}),
		}, 1, -1, e.paramGet),
		leaf(&cli.Command{
			Name: "tree", ArgsUsage: "[PATH]", Usage: "show parameters as a tree", Description: "Example:\n  fleet param tree /app" + definitionExits, Flags: read(),
		}, 0, 1, e.paramTree),
		leaf(&cli.Command{
			Name: "env", ArgsUsage: "PATH...", Usage: "print parameters below paths as variables for a shell",
			Description: `A variable has the name below the path, in capitals: /app/db/url is DB_URL. If
several paths set a variable, the last one wins, with a warning. You also get a
warning for a variable such as PATH, HOME or LD_PRELOAD.

Examples:
  fleet param env /app
  eval "$(fleet param env /app)"` + definitionExits, Flags: flags(staleFlag(), clientFlags(), timeoutFlag()),
		}, 1, -1, e.paramEnv),
		leaf(&cli.Command{
			Name: "exec", ArgsUsage: "PATH... -- COMMAND...", Usage: "run a program here, with the parameters below paths in its environment",
			Description: `The program takes the place of fleet: its exit code is the answer. Without an
operator's credential it gets what a grant gives this host and your account
("fleet param grant"), also while no voter answers.

Variables and warnings are those of "fleet param env". If the second PATH is also an
executable file, it is taken as the command; end it with a slash to prevent that.

Examples:
  fleet param exec /app -- ./server
  fleet param exec /common /app -- ./server` + definitionExits, Flags: flags(staleFlag(), clientFlags(), timeoutFlag()),
		}, 2, -1, e.paramExec),
	}
	own = append(own, e.grantCommand())
	return &cli.Command{
		Name: "param", Aliases: []string{"params", "parameter", "parameters"}, Category: categoryNouns, Usage: "settings of applications, kept under paths with versions",
		Subcommands: append(own, e.definitionVerbs(parameters)...),
	}
}

// assignments reads the arguments of param put.
func (e *env) assignments(c *cli.Context) ([]client.Change, error) {
	args := c.Args().Slice()
	change := func(name, value string) client.Change { return definitions.NewVersion(name, []byte(value), nil) }
	if c.Bool("secret") && (len(args) > 1 || strings.Contains(args[0], "=")) {
		return nil, usagef("a secret is no argument: other users of this machine and the shell's history would see it").
			WithHint("fleet param put NAME --secret asks for it, or reads it from a pipe or --file FILE")
	}
	if c.IsSet("file") && (len(args) > 1 || strings.Contains(args[0], "=")) {
		return nil, usagef("the value is an argument or in the file of --file, not both")
	}
	if !strings.Contains(args[0], "=") {
		if len(args) > 2 {
			return nil, usagef("fleet param put takes one value, and there are %d", len(args)-1).WithHint("a value with spaces in quotes; several: NAME=VALUE NAME=VALUE")
		}
		if len(args) == 2 {
			return []client.Change{change(args[0], args[1])}, nil
		}
		b, err := e.readValue(c, args[0])
		return []client.Change{change(args[0], string(b))}, err
	}
	var all []client.Change
	for i, arg := range args { // which may be a secret: no error shows it
		name, value, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, usagef("argument %d is not NAME=VALUE, as the first is", i+1)
		}
		if slices.ContainsFunc(all, func(c client.Change) bool { return c.Name == name }) {
			return nil, usagef("%s is set twice", name)
		}
		all = append(all, change(name, value))
	}
	return all, nil
}

func (e *env) paramPut(c *cli.Context) error {
	items, err := e.assignments(c)
	if err != nil {
		return err
	}
	given := map[string]string{}
	for flag, key := range map[string]string{
		"type": definition.ParameterType, "description": definition.ParameterDescription, "pattern": definition.ParameterPattern,
	} {
		if c.IsSet(flag) {
			given[key] = c.String(flag)
		}
	}
	if c.Bool("secret") {
		given[definition.ParameterType] = definition.TypeSecureString
	}
	if err := params.Prepare(items, given); err != nil {
		return err
	}
	return e.connected(func(c *cli.Context, api *client.Client) error {
		opts := params.PutOptions{FromArguments: c.NArg() > 1 || strings.Contains(c.Args().First(), "=")}
		if c.IsSet("if-version") {
			n := uint32(max(0, c.Int("if-version")))
			opts.IfVersion = &n
		}
		done, err := params.Put(c.Context, api, items, opts)
		if err != nil {
			return err
		}
		for _, i := range items {
			if definitions.IsSecret(i.Attributes) {
				e.warningLines(params.PlaintextWarnings(c.Context, api, i.Name))
			}
		}
		e.warnOfPinnedPuts(c, api, parameters.typ, done)
		return e.printPut(c, done, func(string) string { return "" })
	})(c)
}

func (e *env) paramGet(c *cli.Context) error {
	if c.Bool("raw") && (c.NArg() > 1 || c.String("output") != formTable) {
		return usagef("--raw takes one name and no --output")
	}
	all, err := e.values(c, "", c.Args().Slice(), true)
	if err != nil {
		return err
	}
	return e.print(c, result{value: &fleet.DescribeDefinitionsResult{Definitions: all}, names: definitions.Names(all), table: func(w io.Writer) {
		for _, v := range all {
			fmt.Fprint(w, v.Content) // exactly: a program reads it
			if !c.Bool("raw") && !params.IsKeyFile(v.Content) {
				fmt.Fprintln(w)
			}
		}
	}})
}

// values is the parameters below a path, or of some names; secret ones in clear if they
// are to be opened.
func (e *env) values(c *cli.Context, path string, names []string, open bool) ([]fleet.DefinitionView, error) {
	var all []fleet.DefinitionView
	api, err := e.connect(c)
	if err == nil {
		all, err = params.Get(c.Context, api, path, names, open)
		api.Close()
	}
	if err != nil && open && e.hostAnswers(c, err) {
		all, err = e.granted(c, err, path, names)
	}
	if err == nil && len(all) == 0 {
		err = fleet.Errorf(fleet.NotFound, "there is no parameter below %s", path).WithHint("see which there are: fleet param ls")
	}
	return all, err
}

// below is the parameters below a path, and the path with its slash.
func (e *env) below(c *cli.Context, path string, open bool) ([]fleet.DefinitionView, string, error) {
	prefix := strings.TrimRight(path, "/") + "/"
	if prefix[0] != '/' {
		return nil, "", usagef("%q is no path: it begins with /", path)
	}
	all, err := e.values(c, prefix, nil, open)
	return all, prefix, err
}

func (e *env) paramTree(c *cli.Context) error {
	all, path, err := e.below(c, c.Args().First(), false)
	if err != nil {
		return err
	}
	return e.print(c, result{value: all, names: definitions.Names(all), table: func(w io.Writer) {
		fmt.Fprintln(w, path)
		var last []string
		for i := range all {
			v := &all[i]
			parts := strings.Split(strings.TrimPrefix(v.Name, path), "/")
			same := 0
			for same < len(parts)-1 && same < len(last)-1 && parts[same] == last[same] {
				same++
			}
			for ; same < len(parts)-1; same++ {
				fmt.Fprintf(w, "%s%s/\n", strings.Repeat("  ", same+1), parts[same])
			}
			fmt.Fprintln(w, escapeCell(fmt.Sprintf("%s%s = %s", strings.Repeat("  ", same+1), parts[same], cut(firstLine(shownValue(v)), 60))))
			last = parts
		}
	}})
}

// shownValue is a parameter's value for people; a secret one is not shown.
func shownValue(v *fleet.DefinitionView) string {
	if definitions.IsSecret(v.Attributes) {
		return "(sealed)"
	}
	return v.Content
}

// readValue prompts for the value of a parameter, or reads it from a file or stdin.
func (e *env) readValue(c *cli.Context, name string) ([]byte, error) {
	file := c.String("file")
	if file == "" && e.inTTY {
		first, err := e.secret("Value of " + name + ": ")
		if err != nil || !c.Bool("secret") {
			return first, err
		}
		again, err := e.secret("Again: ")
		if err == nil && !bytes.Equal(first, again) {
			err = fleet.Errorf(fleet.Invalid, "the two are not the same")
		}
		return first, err
	}
	b, err := e.readBytes(firstOf(file, "-"), 2*secrets.MaxValue+64<<10) // what is cut is too long, also as UTF-16
	var named *fs.PathError
	if errors.As(err, &named) && named.Op == "open" { // what was taken for a path may be the value
		err = fmt.Errorf("the file that --file names: %w", named.Err)
	}
	if err == nil && !c.Bool("raw") {
		b, err = params.TextValue(b)
	}
	if err != nil {
		return nil, fmt.Errorf("value of %s: %w", name, err)
	}
	return b, nil
}

// hostAnswers reports whether this host is to be asked for what could not be read as an
// operator: there is no credential, or it is of this host's fleet, whose voters are away.
func (e *env) hostAnswers(c *cli.Context, err error) bool {
	if exitCode(mayGoLater(err)) != ExitNoQuorum {
		return isNoCredential(err)
	}
	cred, _, err := e.credential(c)
	if err != nil {
		return false
	}
	host, err := e.local(c).Status(c.Context)
	return err == nil && host.FleetId == cred.Fleet
}

// granted reads what grants give this host and this account, for who could not read as
// an operator: why says so.
func (e *env) granted(c *cli.Context, why error, path string, names []string) ([]fleet.DefinitionView, error) {
	all, age, err := e.local(c).Granted(c.Context, path, names)
	switch fleet.KindOf(err) {
	case fleet.Unavailable, fleet.Other:
		if err != nil && e.enrolledHere() {
			return nil, exitError(e.fail(mayGoLater(err))) // --stale would not help
		}
		if err != nil { // this is no host of a fleet
			return nil, why
		}
	case fleet.Denied:
		if !isNoCredential(why) {
			return nil, why
		}
		return nil, fleet.Errorf(fleet.Denied, "%w", err).WithHint("an operator lets this host read: fleet param grant put PATH --label KEY=VALUE --user NAME")
	}
	if err != nil {
		return nil, err
	}
	if age > 0 {
		fmt.Fprintf(e.err, "no voter answers: these values are %s old\n", age)
	}
	return params.FromHost(all, path), nil
}
