package inventory

import (
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"

	"fleet/node/spec/inventoryspec"
)

func windowsNetwork(context.Context) (list []inventoryspec.Network, _ error) {
	var first *windows.IpAdapterAddresses
	_, err := withBuffer(func(buffer *byte, size *uint32) error {
		first = (*windows.IpAdapterAddresses)(unsafe.Pointer(buffer))
		return windows.GetAdaptersAddresses(windows.AF_UNSPEC, windows.GAA_FLAG_INCLUDE_GATEWAYS, 0, first, size)
	})
	if err != nil {
		return nil, fmt.Errorf("list network adapters: %w", err)
	}

	for a := first; a != nil; a = a.Next {
		n := inventoryspec.Network{
			Name:       windows.UTF16PtrToString(a.FriendlyName),
			MacAddress: net.HardwareAddr(a.PhysicalAddress[:a.PhysicalAddressLength]).String(),
			State:      "down",
		}
		if a.OperStatus == windows.IfOperStatusUp {
			n.State = "up"
		}
		if a.Mtu != math.MaxUint32 { // loopback has none
			n.MTU = inventoryspec.N(a.Mtu)
		}
		if ip := a.Dhcpv4Server.IP(); ip != nil {
			n.DHCPServer = ip.String()
		}

		for g := a.FirstGatewayAddress; g != nil; g = g.Next {
			n.Gateway = g.Address.IP().String()
			if net.ParseIP(n.Gateway).To4() != nil {
				break // prefer IPv4
			}
		}

		var servers []string
		for s := a.FirstDnsServerAddress; s != nil; s = s.Next {
			servers = append(servers, s.Address.IP().String())
		}
		n.DNSServer = strings.Join(servers, ",")

		var addrs []net.Addr
		for u := a.FirstUnicastAddress; u != nil; u = u.Next {
			ip := u.Address.IP()
			addrs = append(addrs, &net.IPNet{IP: ip, Mask: net.CIDRMask(int(u.OnLinkPrefixLength), 8*len(ip))})
		}
		list = append(list, spread(n, addrs)...)
	}
	return list, nil
}
