package inventory

import (
	"encoding/hex"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/sysfile"
)

// network lists the network interfaces. It works on every operating system.
func (h host) network() ([]inventoryspec.Network, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	gateways := h.gateways()
	servers := strings.Join(h.nameServers(), ",")

	var list []inventoryspec.Network
	for _, i := range interfaces {
		addrs, err := i.Addrs()
		if err != nil {
			return nil, fmt.Errorf("addresses of %s: %w", i.Name, err)
		}

		n := inventoryspec.Network{
			Name:       i.Name,
			MacAddress: i.HardwareAddr.String(),
			State:      "down",
			MTU:        inventoryspec.N(i.MTU),
			Gateway:    gateways[i.Name],
			DNSServer:  servers,
		}
		if i.Flags&net.FlagUp != 0 && i.Flags&net.FlagRunning != 0 {
			n.State = "up"
		}
		if n.Gateway != "" {
			n.DHCPServer = h.dhcpServer(i)
		}
		list = append(list, spread(n, addrs)...)
	}
	return list, nil
}

// spread expands an interface into rows with at most one IPv4 and one IPv6 address each.
func spread(n inventoryspec.Network, addrs []net.Addr) []inventoryspec.Network {
	rows := []inventoryspec.Network{n}
	row := func(at int) *inventoryspec.Network {
		if at == len(rows) {
			rows = append(rows, n)
		}
		return &rows[at]
	}

	v4, v6 := 0, 0
	for _, a := range addrs {
		ip, ok := a.(*net.IPNet)
		switch {
		case !ok:
		case ip.IP.To4() != nil:
			r := row(v4)
			r.IPV4, r.SubnetMask = ip.IP.String(), net.IP(ip.Mask).String()
			v4++
		default:
			row(v6).IPV6 = ip.IP.String()
			v6++
		}
	}
	return rows
}

// gateways returns each interface's default gateway, preferring IPv4 to IPv6.
func (h host) gateways() map[string]string {
	found := map[string]string{}
	h.addGateways(found, "/proc/net/ipv6_route", defaultRoute6)
	h.addGateways(found, "/proc/net/route", defaultRoute4)
	return found
}

// addGateways sets the gateway of each interface that has a default route in a kernel table.
func (h host) addGateways(found map[string]string, table string, parse func(fields []string) (string, net.IP)) {
	lines, err := h.lines(table)
	if err != nil {
		return // the host does not have this IP version
	}
	for _, line := range lines {
		device, gateway := parse(strings.Fields(line))
		if gateway != nil {
			found[device] = gateway.String()
		}
	}
}

// defaultRoute6 parses a line of /proc/net/ipv6_route. The gateway is nil unless the line is a
// default route through a gateway.
func defaultRoute6(fields []string) (device string, gateway net.IP) {
	if len(fields) != 10 {
		return "", nil
	}
	destination, prefixLength, nextHop, device := fields[0], fields[1], fields[4], fields[9]

	const unspecified = "00000000000000000000000000000000"
	isDefault := destination == unspecified && prefixLength == "00"
	if !isDefault || nextHop == unspecified {
		return "", nil
	}
	gateway, err := hex.DecodeString(nextHop)
	if err != nil {
		return "", nil
	}
	return device, gateway
}

// defaultRoute4 is like defaultRoute6, for /proc/net/route.
func defaultRoute4(fields []string) (device string, gateway net.IP) {
	if len(fields) < 8 {
		return "", nil
	}
	device, destination, nextHop, mask := fields[0], fields[1], fields[2], fields[7]

	const unspecified = "00000000"
	isDefault := destination == unspecified && mask == unspecified
	if !isDefault || nextHop == unspecified {
		return "", nil
	}
	return device, sysfile.KernelIP(nextHop)
}

// nameServers returns the configured DNS servers, or the upstream servers if the host uses the
// systemd-resolved stub.
func (h host) nameServers() []string {
	var servers []string
	for _, name := range []string{"/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"} {
		lines, err := h.lines(name)
		if err != nil {
			continue
		}

		var here []string
		for _, line := range lines {
			if f := strings.Fields(line); len(f) > 1 && f[0] == "nameserver" {
				here = append(here, f[1])
			}
		}
		if len(here) > 0 {
			servers = here
		}
		onlyStub := slices.Equal(here, []string{"127.0.0.53"})
		if !onlyStub {
			break
		}
	}
	return servers
}

// dhcpServer finds an interface's DHCP server in the lease files of common DHCP clients.
func (h host) dhcpServer(i net.Interface) string {
	leaseFiles := []string{fmt.Sprintf("/run/systemd/netif/leases/%d", i.Index)}
	patterns := []string{
		"/var/lib/dhcp/dhclient*" + i.Name + "*",
		"/var/lib/dhcp/dhclient.leases",
		"/var/lib/dhclient/*" + i.Name + "*",
		"/var/lib/NetworkManager/internal-*-" + i.Name + ".lease",
	}
	for _, pattern := range patterns {
		found, err := filepath.Glob(h.path(pattern))
		if err != nil {
			continue // an interface with a bracket in its name
		}
		for _, name := range found {
			rest, _ := strings.CutPrefix(name, strings.TrimSuffix(h.root, "/"))
			leaseFiles = append(leaseFiles, rest)
		}
	}

	for _, leaseFile := range leaseFiles {
		lines, err := h.lines(leaseFile)
		if err != nil {
			continue
		}
		for _, line := range slices.Backward(lines) { // the newest lease is last
			for _, key := range []string{"SERVER_ADDRESS=", "option dhcp-server-identifier "} {
				if server, ok := strings.CutPrefix(line, key); ok {
					return strings.TrimSuffix(server, ";")
				}
			}
		}
	}
	return ""
}
