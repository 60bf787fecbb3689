package ansibleinventory

import "fmt"

// Ranges, nested groups and links multiply what a file says, so its size alone does not bound the
// time and memory that it takes.
const (
	maxFileSize = 8 << 20

	maxEntries = 100_000 // hosts, counted each time that they appear
	maxGroups  = 100_000
	maxDepth   = 100 // of nested groups

	// These are totals over all hosts, with what they inherit.
	maxMemberships = 2_000_000
	maxVariables   = 1_000_000

	maxNameLength  = 255 // of a host pattern, a group or a variable
	maxValueLength = 4096

	// These are totals over group_vars and host_vars.
	maxVarsPaths = 200_000
	maxVarsBytes = 256 << 20
)

var (
	errTooManyHosts       = fmt.Errorf("more than %d hosts", maxEntries)
	errTooDeep            = fmt.Errorf("groups are nested more than %d levels deep", maxDepth)
	errTooManyMemberships = fmt.Errorf("its hosts have more than %d group memberships in total, including inherited ones", maxMemberships)
	errTooManyVariables   = fmt.Errorf("its hosts have more than %d variables in total, including inherited ones", maxVariables)
)

// checkInheritance counts what resolveHost would visit and copy, before any memory is used for it.
func (inv *inventory) checkInheritance() error {
	memberships := 0
	vars := 0

	for _, name := range inv.order {
		h := inv.hosts[name]
		groups, visits := inv.groupsOf(h)
		memberships += visits
		vars += len(h.fileVars)
		for _, own := range h.vars {
			vars += len(own)
		}
		for _, g := range groups {
			vars += len(g.vars) + len(g.fileVars)
		}

		if memberships > maxMemberships {
			return errTooManyMemberships
		}
		if vars > maxVariables {
			return errTooManyVariables
		}
	}
	return nil
}
