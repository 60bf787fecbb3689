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
func Variables(paths []string, below func(path string) (all []fleet.DefinitionView, prefix string, err error)) ([]Variable, []fleet.Warning, error) {
	var vars []Variable
	var warnings []fleet.Warning
	index := map[string]int{}
	underscores := strings.NewReplacer("/", "_", "-", "_", ".", "_")

	for _, path := range paths {
		all, prefix, err := below(path)
		if err != nil {
			return nil, nil, err
		}

		from := map[string]string{}
		for _, p := range all {
			relative := strings.TrimPrefix(p.Name, prefix)
			v := Variable{Name: underscores.Replace(strings.ToUpper(relative)), Value: p.Content, Parameter: p.Name}
			if v.Name[0] >= '0' && v.Name[0] <= '9' {
				return nil, nil, fleet.Errorf(fleet.Invalid, "%s maps to the invalid variable name %s: names cannot begin with a digit", p.Name, v.Name)
			}
			if other, twice := from[v.Name]; twice {
				return nil, nil, fleet.Errorf(fleet.Invalid, "%s and %s both map to the variable %s", other, p.Name, v.Name).
					WithHint("rename or remove one of them")
			}
			from[v.Name] = p.Name

			i, twice := index[v.Name]
			if !twice {
				index[v.Name] = len(vars)
				vars = append(vars, v)
				continue
			}
			if vars[i].Parameter != p.Name {
				warnings = append(warnings, fleet.Warning{Message: fmt.Sprintf("%s overrides %s as %s", p.Name, vars[i].Parameter, v.Name)})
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

// ShellWarnings warns if a shell cannot assign the variable.
func (v Variable) ShellWarnings() []fleet.Warning {
	if !slices.Contains(shellVariables, v.Name) {
		return nil
	}
	return []fleet.Warning{{Message: v.Parameter + " sets " + v.Name + ", which bash or zsh reserves", Remedy: renameRemedy}}
}
