package policy

import (
	"slices"
	"strings"
)

// Extent describes where an operation is allowed, such as "hosts with role=web or hosts
// with role=db". It is empty if the operation is not allowed anywhere. Limits on
// documents and accounts are left out for operations on hosts.
func (p *Permissions) Extent(operation string) string {
	var parts []string
	for i := range p.list {
		one := &p.list[i]
		if one.operation != operation {
			continue
		}

		var part string
		switch {
		case ScopeOf(operation) == OnHosts:
			part = one.hosts()
		case len(one.documents) > 0:
			part = one.documentNames()
		default:
			part = one.nameLimit()
		}
		if !slices.Contains(parts, part) {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, " or ")
}
