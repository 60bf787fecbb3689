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
	vars, read, err := variablesBelow(env, c, c.Args().Slice())
	if err := protectSecrets(env, read); err != nil {
		return err
	}
	for _, v := range vars {
		env.WarningLines(v.ShellWarnings())
		fmt.Fprintf(env.Out, "export %s=%s\n", v.Name, run.Quote(v.Value))
	}
	return err
}

func paramExec(env *cmdenv.Env, c *cli.Context) error {
	vars, _, err := variablesBelow(env, c, strings.Split(c.Args().First(), PathSeparator))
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

// variablesBelow returns the variables for paths, and the parameters that it read for them.
func variablesBelow(env *cmdenv.Env, c *cli.Context, paths []string) (_ []params.Variable, all []fleet.DefinitionView, _ error) {
	read := func(path string) ([]fleet.DefinitionView, string, error) {
		below, prefix, err := fetchParametersUnder(env, c, paramQuery{path: path, decrypt: true})
		all = append(all, below...)
		return below, prefix, err
	}
	vars, warnings, err := params.Variables(paths, read)
	env.WarningLines(warnings)
	return vars, all, err
}
