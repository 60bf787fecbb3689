package hosttemplate

// Each host chooses its own address, and templates put it into the allow lists of other hosts. Agents
// advertise only IP addresses, but a signed address change can also have a name. A stolen host could
// use one that matches many hosts there, such as "all" or "10.0". So names are never listed.

import (
	"net/netip"
	"slices"
)

// NoAddress is listed for a host without an IP address. It is reserved for documentation (RFC 5737), so
// it matches no host. An error instead would let one host stop all updates of another's allow list.
const NoAddress = "192.0.2.0"

// WithOnlyIPs returns a copy of g with NoAddress in place of each address that is not one host's IP address.
func (g Group) WithOnlyIPs() Group {
	g.Members = slices.Clone(g.Members)
	for i, m := range g.Members {
		ip, err := netip.ParseAddr(m.Address)
		if err != nil || ip.Unmap().IsUnspecified() {
			g.Members[i].Address = NoAddress
		}
	}
	return g
}
