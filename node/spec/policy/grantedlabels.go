package policy

// A grant lets the hosts with certain labels read the secrets below a path. For example, the grant /db
// with the reader role=db lets every host with that label read /db/password. Setting such a label on a
// host that you control is therefore a way to read those secrets.

import (
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
)

// Grants maps the path of each grant to its content.
type Grants map[string]*fleet.ReadGrant

// CheckLabels denies labels for an enrolled host if a grant selects them, and the operator may not
// read its secrets.
func (g Grants) CheckLabels(operator *fleet.Operator, labels map[string]string) error {
	return g.check(operator, labels, func(reader fleet.Reader) string { return selectedBy(reader, labels) })
}

// CheckNewHosts is like CheckLabels, for hosts that have yet to join the fleet. Those also gain access
// through grants to all hosts.
func (g Grants) CheckNewHosts(operator *fleet.Operator, labels map[string]string) error {
	return g.check(operator, labels, func(reader fleet.Reader) string {
		if len(reader.Labels) == 0 {
			return "every host that joins"
		}
		return selectedBy(reader, labels)
	})
}

// check denies the first grant that would gain hosts. gained describes the hosts that a reader would
// gain, or returns "".
func (g Grants) check(operator *fleet.Operator, labels map[string]string, gained func(fleet.Reader) string) error {
	may := Of(operator)
	for _, path := range slices.Sorted(maps.Keys(g)) {
		if may.Allows(Request{Operation: "GetSecrets", Name: path}) {
			continue
		}

		for _, reader := range g[path].Readers {
			hosts := gained(reader)
			if hosts == "" {
				continue
			}
			if operator.Limited() && may.hasRootOn(reader, labels) {
				continue // they can read the secrets on those hosts anyway
			}
			return errLabelDenied(operator, hosts, path)
		}
	}
	return nil
}

// selectedBy describes the hosts that labels could add to a grant's reader, or returns "". One
// matching label is enough, because a host may already have the others.
func selectedBy(reader fleet.Reader, labels map[string]string) string {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if value, ok := reader.Labels[key]; ok && value == labels[key] {
			return fmt.Sprintf("hosts with the label %s=%s", key, value)
		}
	}
	return ""
}

// hasRootOn reports whether p allows any command as root on the hosts that a reader selects. If the
// reader selects all hosts, those with the new labels count.
func (p *Permissions) hasRootOn(reader fleet.Reader, newLabels map[string]string) bool {
	host := &Host{Labels: reader.Labels}
	if len(reader.Labels) == 0 {
		host.Labels = newLabels
	}
	return p.Allows(Request{Operation: SendCommand, Host: host, Account: "root"})
}

// errLabelDenied returns the error for a label that would let hosts read the secrets below path. A
// runbook's record stores its message.
func errLabelDenied(operator *fleet.Operator, hosts, path string) error {
	// Do not reveal the names of parameters that the operator cannot list.
	if !Of(operator).Allows(Request{Operation: ReadParameters, Name: path}) {
		path = "parameters outside your roles"
	}

	hint := "ask an operator who has the permission GetSecrets"
	if operator.Limited() {
		hint = "this requires a role with GetSecrets for those parameters, or one that allows any command as root on those hosts"
	}
	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "%s may read %s, but operator %s may not",
		hosts, path, operator.Name).
		WithHint("%s", hint)
}
