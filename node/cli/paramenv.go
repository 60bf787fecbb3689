package cli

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

// pathSeparator cannot occur in an argument.
const pathSeparator = "\x00"

// joinPaths makes one argument of the paths of "param exec" when the parser reaches
// the double dash, which the action does not see. The dash is optional, so in
// "param exec /app /usr/bin/server -- --port 80" the second argument is the command:
// an executable file is never taken for a path.
func (l *line) joinPaths(command []string) {
	if l.name() != "fleet param exec" || len(l.rest) < 2 || len(command) == 0 || !strings.HasPrefix(l.rest[1], "/") {
		return
	}
	if info, err := os.Stat(l.rest[1]); err != nil || info.IsDir() || info.Mode()&0o111 == 0 {
		l.rest = []string{strings.Join(l.rest, pathSeparator)}
	}
}

func (e *env) paramEnv(c *cli.Context) error {
	vars, err := e.variablesBelow(c, c.Args().Slice())
	for _, v := range vars {
		e.warningLines(v.ShellWarnings())
		fmt.Fprintf(e.out, "export %s=%s\n", v.Name, run.Quote(v.Value))
	}
	return err
}

func (e *env) paramExec(c *cli.Context) error {
	vars, err := e.variablesBelow(c, strings.Split(c.Args().First(), pathSeparator))
	if err != nil {
		return err
	}
	env := os.Environ()
	for _, v := range vars {
		env = append(slices.DeleteFunc(env, func(old string) bool { return strings.HasPrefix(old, v.Name+"=") }), v.Name+"="+v.Value)
	}
	return process.Become(c.Args().Tail(), env)
}

func (e *env) variablesBelow(c *cli.Context, paths []string) ([]params.Variable, error) {
	vars, warnings, err := params.Variables(paths, func(path string) ([]fleet.DefinitionView, string, error) { return e.below(c, path, true) })
	e.warningLines(warnings)
	return vars, err
}
