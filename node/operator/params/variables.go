package params

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Variable is an environment variable and the parameter that sets it.
type Variable struct {
	Name, Value, Parameter string
}

const renameRemedy = "if that is not intended, rename the parameter"

// systemVariables control how programs are found, loaded and run.
var systemVariables = []string{
	"PATH", "HOME", "USER", "LOGNAME", "SHELL", "PWD", "TMPDIR", "IFS", "CDPATH", "BASH_ENV", "PROMPT_COMMAND", "PS1", "PS4",
	"LD_PRELOAD", "LD_LIBRARY_PATH", "LD_AUDIT", "DYLD_INSERT_LIBRARIES", "DYLD_LIBRARY_PATH",
}

// shellVariables are read-only or computed in bash or zsh, so an assignment fails or is lost.
var shellVariables = []string{
	"UID", "EUID", "GID", "EGID", "GROUPS", "USERNAME", "PPID", "RANDOM", "SECONDS", "LINENO", "OPTIND", "SHELLOPTS", "BASHOPTS", "BASHPID", "_",
}

// Variables returns the parameters below the paths as environment variables. A later path
// overrides an earlier one. A conflict within one path is an error.
//
// below lists the parameters of a path, and the prefix to remove from their names. With the prefix
// /app/, the parameter /app/db/user-name becomes DB_USER_NAME.
func Variables(paths []string, below func(path string) (all []fleet.DefinitionView, prefix string, err error)) ([]Variable, []fleet.Warning, error) {
	var vars []Variable
	var warnings []fleet.Warning
	positions := map[string]int{} // index in vars, by variable name

	for _, path := range paths {
		all, prefix, err := below(path)
		if err != nil {
			return nil, nil, err
		}
		ofPath, err := variablesOfPath(all, prefix)
		if err != nil {
			return nil, nil, err
		}

		for _, v := range ofPath {
			i, overrides := positions[v.Name]
			if !overrides {
				positions[v.Name] = len(vars)
				vars = append(vars, v)
				continue
			}
			if earlier := vars[i].Parameter; earlier != v.Parameter { // equal if a path is repeated
				warnings = append(warnings, fleet.Warning{Message: fmt.Sprintf("%s overrides %s as %s", v.Parameter, earlier, v.Name)})
			}
			vars[i] = v
		}
	}

	for _, v := range vars {
		if slices.Contains(systemVariables, v.Name) {
			warnings = append(warnings, fleet.Warning{Message: v.Parameter + " replaces the system variable " + v.Name, Remedy: renameRemedy})
		}
	}
	return vars, warnings, nil
}

// variablesOfPath converts the parameters of one path. Their variable names must be valid and distinct.
func variablesOfPath(parameters []fleet.DefinitionView, prefix string) ([]Variable, error) {
	underscores := strings.NewReplacer("/", "_", "-", "_", ".", "_")

	var vars []Variable
	parameterOf := map[string]string{} // by variable name
	for _, p := range parameters {
		relative := strings.TrimPrefix(p.Name, prefix)
		name := underscores.Replace(strings.ToUpper(relative))
		if name[0] >= '0' && name[0] <= '9' {
			return nil, fleet.Errorf(fleet.Invalid, "%s maps to the invalid variable name %s: names cannot begin with a digit", p.Name, name)
		}
		if other, taken := parameterOf[name]; taken {
			return nil, fleet.Errorf(fleet.Invalid, "%s and %s both map to the variable %s", other, p.Name, name).
				WithHint("rename or remove one of them")
		}

		parameterOf[name] = p.Name
		vars = append(vars, Variable{Name: name, Value: p.Content, Parameter: p.Name})
	}
	return vars, nil
}

// ShellWarnings warns if a shell cannot assign the variable.
func (v Variable) ShellWarnings() []fleet.Warning {
	if !slices.Contains(shellVariables, v.Name) {
		return nil
	}
	return []fleet.Warning{{Message: v.Parameter + " sets " + v.Name + ", which bash or zsh reserves", Remedy: renameRemedy}}
}
