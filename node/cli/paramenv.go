package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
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

// parameterVariable is an environment variable and the parameter that sets it.
type parameterVariable struct {
	name, value, parameter string
}

// systemVariables control how programs are found, loaded and run.
var systemVariables = []string{
	"PATH", "HOME", "USER", "LOGNAME", "SHELL", "PWD", "TMPDIR", "IFS", "CDPATH", "BASH_ENV", "PROMPT_COMMAND", "PS1", "PS4",
	"LD_PRELOAD", "LD_LIBRARY_PATH", "LD_AUDIT", "DYLD_INSERT_LIBRARIES", "DYLD_LIBRARY_PATH",
}

// shellVariables are read-only or computed in bash or zsh, so an assignment fails or is lost.
var shellVariables = []string{
	"UID", "EUID", "GID", "EGID", "GROUPS", "USERNAME", "PPID", "RANDOM", "SECONDS", "LINENO", "OPTIND", "SHELLOPTS", "BASHOPTS", "BASHPID", "_",
}

// variablesBelow returns the parameters below the paths as variables. A later path
// overrides an earlier one. Below one path nothing decides a conflict, so it is an error.
func (e *env) variablesBelow(c *cli.Context, paths []string) ([]parameterVariable, error) {
	var vars []parameterVariable
	var warnings []fleet.Warning
	index := map[string]int{}
	underscores := strings.NewReplacer("/", "_", "-", "_", ".", "_")
	for _, path := range paths {
		all, prefix, err := e.below(c, path, true)
		if err != nil {
			return nil, err
		}
		from := map[string]string{}
		for _, p := range all {
			v := parameterVariable{underscores.Replace(strings.ToUpper(strings.TrimPrefix(p.Name, prefix))), p.Content, p.Name}
			if v.name[0] >= '0' && v.name[0] <= '9' {
				return nil, fleet.Errorf(fleet.Invalid, "%s would be the variable %s, and none begins with a digit", p.Name, v.name)
			}
			if other, twice := from[v.name]; twice {
				return nil, fleet.Errorf(fleet.Invalid, "%s and %s are both the variable %s", other, p.Name, v.name).WithHint("rename or remove one of them")
			}
			from[v.name] = p.Name
			i, twice := index[v.name]
			if !twice {
				index[v.name], vars = len(vars), append(vars, v)
				continue
			}
			if vars[i].parameter != p.Name {
				warnings = append(warnings, fleet.Warning{Message: fmt.Sprintf("%s overrides %s as %s", p.Name, vars[i].parameter, v.name)})
			}
			vars[i] = v
		}
	}
	for _, v := range vars {
		if slices.Contains(systemVariables, v.name) {
			warnings = append(warnings, v.warning("replaces the system variable "+v.name))
		}
	}
	e.warningLines(warnings)
	return vars, nil
}

func (v parameterVariable) warning(problem string) fleet.Warning {
	return fleet.Warning{Message: v.parameter + " " + problem, Remedy: "if that is not intended, rename the parameter"}
}

func (e *env) paramEnv(c *cli.Context) error {
	vars, err := e.variablesBelow(c, c.Args().Slice())
	for _, v := range vars {
		if slices.Contains(shellVariables, v.name) {
			e.warningLines([]fleet.Warning{v.warning("sets " + v.name + ", which bash or zsh reserves")})
		}
		fmt.Fprintf(e.out, "export %s=%s\n", v.name, run.Quote(v.value))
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
		env = slices.DeleteFunc(env, func(old string) bool { return strings.HasPrefix(old, v.name+"=") })
	}
	for _, v := range vars {
		env = append(env, v.name+"="+v.value)
	}
	return process.Become(c.Args().Tail(), env)
}
