package documentcmd

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/params"
	"fleet/node/operator/run"
	"fleet/node/system/process"
)

// This file turns parameters into environment variables, for "param env" and "param exec".

// PathSeparator joins the parameter paths of "param exec" into one argument. It is NUL, which
// cannot occur in a command-line argument.
const PathSeparator = "\x00"

func paramEnv(env *cmdenv.Env, c *cli.Context) error {
	vars, err := variablesBelow(env, c, c.Args().Slice())
	for _, v := range vars {
		env.WarningLines(v.ShellWarnings())
		fmt.Fprintf(env.Out, "export %s=%s\n", v.Name, run.Quote(v.Value))
	}
	return err
}

func paramExec(env *cmdenv.Env, c *cli.Context) error {
	vars, err := variablesBelow(env, c, strings.Split(c.Args().First(), PathSeparator))
	if err != nil {
		return err
	}

	environ := os.Environ()
	for _, v := range vars {
		prefix := v.Name + "="
		environ = slices.DeleteFunc(environ, func(old string) bool { return strings.HasPrefix(old, prefix) })
		environ = append(environ, prefix+v.Value)
	}
	return process.Exec(c.Args().Tail(), environ)
}

func variablesBelow(env *cmdenv.Env, c *cli.Context, paths []string) ([]params.Variable, error) {
	read := func(path string) ([]fleet.DefinitionView, string, error) {
		return fetchParametersUnder(env, c, paramQuery{path: path, decrypt: true})
	}
	vars, warnings, err := params.Variables(paths, read)
	env.WarningLines(warnings)
	return vars, err
}
