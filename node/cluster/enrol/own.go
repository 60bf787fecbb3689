package enrol

import (
	"net"
	"net/netip"
)

// OwnAddresses are the addresses of this machine at which others may reach it:
// none of loopback, none that is for one link only.
func OwnAddresses() []netip.Addr {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil // what is not known is not said
	}
	var own []netip.Addr
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			own = append(own, p.Addr().Unmap())
		}
	}
	return own
}
