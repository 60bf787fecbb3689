package remoterun

import (
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/system/process"
)

// Size limits for the script and stdin sent with a command. Encoding makes the input a third larger.
const (
	MaxScript = run.MaxScript
	MaxInput  = 96 << 10
)

// readScript reads the text, shell, arguments and input of a script: from the words of the
// command line, a file, or what is piped in.
func readScript(env *cmdenv.Env, c *cli.Context) (run.Script, error) {
	s, err := readFromChosenSource(env, c)
	if err != nil {
		return run.Script{}, err
	}

	if s.Shell == run.PowerShell && (Opt.Stdin.Get(c) || len(s.Args) > 0) {
		return run.Script{}, cmdenv.Usagef("PowerShell scripts do not support --stdin or arguments").WithHint("pass values with --env NAME=VALUE")
	}
	if Opt.Stdin.Get(c) {
		s.Input, err = readLimited(env, "-", "--stdin", MaxInput)
	}
	return s, err
}

// readFromChosenSource chooses the source of the script, and reads it.
func readFromChosenSource(env *cmdenv.Env, c *cli.Context) (run.Script, error) {
	mode, err := env.ArgsMode(c)
	if err != nil {
		return run.Script{}, err
	}

	words := c.Args().Slice()
	if path := Opt.Script.Get(c); path != "" {
		if len(words) > 0 && cmdenv.Opt.Args.Get(c) == cmdenv.ArgsJoin {
			return run.Script{}, cmdenv.Usagef("--args join cannot be used with --script").
				WithHint("a script's arguments are always passed unchanged")
		}
		return scriptFromFile(env, c, path, "--script", words)
	}

	if len(words) == 0 && (env.InTTY || Opt.Stdin.Get(c)) {
		return run.Script{}, cmdenv.Usagef("no command specified").WithHint(run.SendHint)
	}
	if len(words) == 0 || slices.Equal(words, []string{"-"}) {
		return scriptFromFile(env, c, "-", "stdin", nil)
	}

	noteLocalScript(env, words[0])

	// The words are the script, so it has no arguments.
	text, shell, err := env.CommandLine(words, mode, Opt.Shell.Get(c))
	return run.Script{Text: text, Shell: shell}, err
}

// noteLocalScript tells a user at a terminal that a program such as ./check.sh is not sent to the hosts.
func noteLocalScript(env *cmdenv.Env, program string) {
	if !env.ErrTTY || !strings.HasPrefix(program, "./") {
		return
	}
	if info, err := os.Stat(program); err == nil && info.Mode().IsRegular() {
		env.Notes([]string{"the hosts look for " + program + " on their own disks; to send your file, use --script " + program})
	}
}

// scriptFromFile reads a script from path, or from stdin for "-". source names it in errors.
func scriptFromFile(env *cmdenv.Env, c *cli.Context, path, source string, args []string) (run.Script, error) {
	if namesStdin(path) && Opt.Stdin.Get(c) {
		return run.Script{}, cmdenv.Usagef("stdin cannot be both the script and its input").WithHint("use --script FILE --stdin")
	}
	text, err := readNonEmptyScript(env, path, source)
	return run.Script{Text: text, Shell: Opt.Shell.Get(c), Args: args}, err
}

func namesStdin(path string) bool {
	return path == "-" || path == "/dev/stdin" || path == "/dev/fd/0"
}

// readLimited reads a script or its standard input.
func readLimited(env *cmdenv.Env, path, what string, limit int64) ([]byte, error) {
	b, err := env.ReadBytes(path, limit)
	switch {
	case fleet.KindOf(err) == fleet.TooLarge:
		return nil, fleet.Errorf(fleet.TooLarge, "%w", err).WithHint("copy the file to the hosts with fleet cp, then use it there")
	case err != nil:
		return nil, fleet.Errorf(fleet.Invalid, "%s: %w", what, err)
	}
	return b, nil
}

func readNonEmptyScript(env *cmdenv.Env, path, what string) (string, error) {
	b, err := readLimited(env, path, what, MaxScript)
	if err != nil {
		return "", err
	}

	text, err := run.ScriptText(b, what)
	switch {
	case err != nil:
		return "", err
	case strings.TrimSpace(text) == "" && path == "-":
		return "", cmdenv.Usagef("no command specified, and stdin is empty").WithHint(run.SendHint)
	case strings.TrimSpace(text) == "":
		return "", cmdenv.Usagef("%s: the file is empty", what)
	}
	return text, nil
}

// Shells are the valid values of --shell.
var Shells = []string{run.Auto, run.Sh, run.Bash, run.PowerShell}

// BuildScriptCommand returns the command for a script and its flags.
func BuildScriptCommand(env *cmdenv.Env, c *cli.Context, options run.Options) (*run.Command, error) {
	timeout, err := run.ParseTimeout(cmdenv.Opt.Timeout.Get(c))
	if err != nil {
		return nil, err
	}
	if s := Opt.Shell.Get(c); !slices.Contains(Shells, s) {
		return nil, cmdenv.Usagef("invalid --shell %q: expected one of %s", s, strings.Join(Shells, ", ")).
			WithHint("for another interpreter, use a --script that starts with a line such as #!/usr/bin/python3")
	}

	typed, local, err := readVariables(env, c)
	if err != nil {
		return nil, err
	}
	s, err := readScript(env, c)
	if err != nil {
		return nil, err
	}

	s.Env, s.Secrets = typed, local
	s.Workdir = Opt.Workdir.Get(c)
	s.Timeout = timeout
	return run.Shell(s, options)
}

// readVariables reads --env and validates it as the hosts will. A bare NAME passes the local
// value, which keeps it out of "ps". Both results have the form NAME=VALUE.
func readVariables(env *cmdenv.Env, c *cli.Context) (typed, local []string, _ error) {
	for _, v := range Opt.Env.Get(c) {
		name, value, hasValue := strings.Cut(v, "=")
		if hasValue {
			typed = append(typed, v)
		} else {
			value = env.Getenv(name)
			if value == "" {
				return nil, nil, cmdenv.Usagef("invalid --env %.64q: expected NAME=VALUE or the name of a variable that is set locally", name).
					WithHint("to set an empty value, use --env NAME=")
			}
			local = append(local, name+"="+value)
		}

		if err := operator.CheckText(name + value); err != nil {
			return nil, nil, cmdenv.Usagef("invalid --env %.64q: %s", name, err).WithHint("encode binary data, for example with base64")
		}
	}

	if err := process.CheckCommandEnv(slices.Concat(typed, local)); err != nil {
		return nil, nil, cmdenv.Usagef("--env: %s", err)
	}
	return typed, local, nil
}
