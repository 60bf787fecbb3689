package testcheck

import (
	"net"
	"net/netip"
	"testing"
)

func TestAddressIsReserved(t *testing.T) {
	address := FreeAddress(t)
	l, err := net.Listen("tcp", address)
	NoError(t, err)
	NoError(t, l.Close())
	if reserve(t, int(netip.MustParseAddrPort(address).Port())) == nil {
		t.Errorf("%s was reserved twice", address)
	}
}
