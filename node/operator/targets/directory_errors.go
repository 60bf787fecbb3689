package targets

// This file explains why a name matches no host. An operator's roles can hide hosts, so the client
// cannot always distinguish a host that does not exist from one that the operator may not see.

import (
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// rolesSuffix returns a suffix for "not found" messages if the caller's roles may hide hosts.
func (d *Directory) rolesSuffix() string {
	if !d.access.HidesHosts() {
		return ""
	}
	return " " + d.access.Extent(d.operation)
}

// errUnknownHosts returns one error for all names that match no host. If the caller's roles hide
// hosts, those names may exist, so the error is a denial, which is also reported to a voter.
func (d *Directory) errUnknownHosts(missing []string) error {
	const hint = "list them with: fleet node ls"
	mayBeHidden := d.access.HidesHosts()
	if mayBeHidden {
		d.reportDenial(missing)
	}

	if len(missing) > 1 {
		if mayBeHidden {
			return fleet.Errorf(fleet.Denied, "hosts %s are not%s", nodeset.Fold(missing), d.rolesSuffix()).WithHint(hint)
		}
		return fleet.Errorf(fleet.NotFound, "hosts not found: %s", nodeset.Fold(missing)).WithHint(hint)
	}

	name := missing[0]
	e := fleet.Errorf(fleet.NotFound, "host %q not found", name)
	if mayBeHidden {
		e = fleet.Errorf(fleet.Denied, "host %q is not%s", name, d.rolesSuffix())
	}

	if name == "all" {
		return e.WithHint("to select all hosts, use --all or '@*'")
	}
	if _, err := d.target(name); err == nil {
		return e.WithHint("for the saved target, use @%s", name)
	}
	known := operator.Map(d.all, func(n fleet.NodeView) string { return n.Name })
	if similar := nodeset.NearestHost(known, name, mayBeHidden); similar != "" {
		return e.WithHint("did you mean %s? "+hint, similar)
	}
	return e.WithHint(hint)
}
