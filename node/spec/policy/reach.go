package policy

import "fleet/node/fleet"

// A Grant is one permission to run something on hosts, for a review of access.
type Grant struct {
	Role      string // empty if the operator has the permission directly, without a role
	Operation string // SendCommand or StartSession
	Locked    bool   // it requires approval

	// These restrict the grant. Each allows everything if it is empty.
	Accounts, Documents, Tunnels []string
	Labels                       map[string]string

	Groups []string // the groups that the operator's personal account gets on a host

	Covers func(Host) bool // reports whether the grant applies to a host
}

// Grants returns the permissions to send commands and open sessions, including those that require
// approval.
func (p *Permissions) Grants() []Grant {
	if p.all {
		return []Grant{{Operation: SendCommand, Covers: func(Host) bool { return true }}}
	}

	needApproval := grantsOf(p.locked)
	for i := range needApproval {
		needApproval[i].Locked = true
	}
	return append(grantsOf(p.list), needApproval...)
}

// grantsOf converts the SendCommand and StartSession permissions in list.
//
// A rule that allows SendCommand with any document also allows sessions, so list has both
// permissions for it. The second adds no access, and is left out.
func grantsOf(list []permission) []Grant {
	runsAnything := map[*fleet.AccessRule]bool{}
	for _, perm := range list {
		if perm.operation == SendCommand && len(perm.documents) == 0 {
			runsAnything[perm.rule] = true
		}
	}

	var all []Grant
	for i := range list {
		perm := &list[i]
		if perm.operation != SendCommand && perm.operation != StartSession {
			continue
		}
		if perm.operation == StartSession && runsAnything[perm.rule] {
			continue
		}

		g := Grant{
			Role:      perm.role,
			Operation: perm.operation,
			Accounts:  perm.accounts,
			Groups:    perm.groups,
			Tunnels:   perm.tunnels,
			Labels:    perm.labels,
			Covers:    perm.coversHost,
		}
		for _, d := range perm.documents {
			g.Documents = append(g.Documents, d.Name)
		}
		all = append(all, g)
	}
	return all
}
