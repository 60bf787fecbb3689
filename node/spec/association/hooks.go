package association

// An association's hooks are the scripts that take a host out of service for a change, and return
// it. They reach the host in the reserved parameter document.Hooks, both in the command of a rollout
// and in the job of a scheduled run.

import (
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
)

const (
	// TurnTime is how long a host waits while other members of its cluster are being changed.
	TurnTime = 30 * time.Minute

	// HookTime is how much longer a run can take with hooks: the wait, and four scripts with retries.
	HookTime = TurnTime + 45*time.Minute
)

// Hooks are the scripts of an association. Any of them can be empty.
type Hooks struct{ Before, After, Health string }

// HooksOf returns the hooks of an association.
func HooksOf(a *fleet.Association) Hooks {
	return Hooks{Before: a.Before, After: a.After, Health: a.Health}
}

// HooksIn returns the hooks in the parameters of a command or job.
func HooksIn(parameters map[string][]string) Hooks {
	var scripts [3]string
	copy(scripts[:], parameters[document.Hooks])
	return Hooks{Before: scripts[0], After: scripts[1], Health: scripts[2]}
}

// Values returns the values of the parameter document.Hooks.
func (h Hooks) Values() []string { return []string{h.Before, h.After, h.Health} }

// Any reports whether there is at least one script.
func (h Hooks) Any() bool { return h != Hooks{} }

// Drains reports whether the scripts take the host out of service.
func (h Hooks) Drains() bool { return h.Before != "" || h.After != "" }

// Names returns the fields that are set.
func (h Hooks) Names() (names []string) {
	scripts := h.Values()
	for i, name := range []string{"Before", "After", "Health"} {
		if scripts[i] != "" {
			names = append(names, name)
		}
	}
	return names
}

// checkHooks rejects hooks that could not work, or would exceed the association's permissions.
func checkHooks(a *fleet.Association) error {
	hooks := HooksOf(a)
	if !hooks.Any() {
		return nil
	}

	field := hooks.Names()[0]
	scripts := strings.Join(hooks.Values(), "\n")
	switch {
	case a.RunAs != "" && a.RunAs != "root":
		return invalid(field, "the script runs as root, so the association must also run as root")
	case Installs(a):
		return invalid(field, "to drain hosts for patches, set the parameters Before, After and Health of %s", patchDocument)
	case a.Patch != "" || document.AsksForCheck(a.Parameters):
		return invalid(field, "a scan or check changes nothing, so it needs no script")
	case strings.Contains(scripts, "\x00"):
		return invalid(field, "the scripts must not contain NUL characters")
	}
	return nil
}
