package documentcmd

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator/params"
	"fleet/node/operator/run"
	"fleet/node/system/process"
)

// This file turns parameters into environment variables, for "param env" and "param exec".

// PathSeparator joins the parameter paths of "param exec" into one argument. It is NUL, which
// cannot occur in a command-line argument.
const PathSeparator = "\x00"

func (e *CLI) paramEnv(c *cli.Context) error {
	vars, err := e.variablesBelow(c, c.Args().Slice())
	for _, v := range vars {
		e.WarningLines(v.ShellWarnings())
		fmt.Fprintf(e.Out, "export %s=%s\n", v.Name, run.Quote(v.Value))
	}
	return err
}

func (e *CLI) paramExec(c *cli.Context) error {
	vars, err := e.variablesBelow(c, strings.Split(c.Args().First(), PathSeparator))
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

func (e *CLI) variablesBelow(c *cli.Context, paths []string) ([]params.Variable, error) {
	read := func(path string) ([]fleet.DefinitionView, string, error) { return e.valuesUnder(c, path, true) }
	vars, warnings, err := params.Variables(paths, read)
	e.WarningLines(warnings)
	return vars, err
}
