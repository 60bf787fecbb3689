package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"time"

	"fleet/node/fleet"
)

// DefaultPort is the port used if none is specified.
const DefaultPort = 7790

const lookupTimeout = 5 * time.Second

// Resolve converts an IP address or DNS name, with an optional port, to IP:PORT addresses.
// Credentials store these addresses, so that a DNS change cannot redirect them.
func Resolve(ctx context.Context, text string) ([]string, error) {
	host, port := text, strconv.Itoa(DefaultPort)
	if h, p, err := net.SplitHostPort(text); err == nil {
		host, port = h, p
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "invalid port in %.80q: expected a number from 1 to 65535", text)
	}

	if ip, err := netip.ParseAddr(host); err == nil {
		if ip.IsUnspecified() {
			return nil, fleet.Errorf(fleet.Invalid, "missing host in %.80q", text)
		}
		return []string{net.JoinHostPort(ip.Unmap().String(), port)}, nil
	}

	if err := fleet.CheckNodeName(host); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid address %.80q: expected a host name or IP:PORT", text).
			WithHint("for example 10.0.0.5, 10.0.0.5:7790 or host1.example.net")
	}

	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
			return nil, fleet.Errorf(fleet.NotFound, "cannot resolve %s to an address", host).
				WithHint("specify the address as IP:PORT")
		}
		return nil, fleet.Errorf(fleet.Unavailable, "look up %s: %w", host, err).WithHint("specify the address as IP:PORT")
	}

	var all []string
	for _, ip := range ips[:min(len(ips), maxQuorum)] {
		all = append(all, net.JoinHostPort(ip.Unmap().WithZone("").String(), port))
	}
	return all, nil
}

// LocalAddress returns this host's source address on the route to target ("host:port"). It
// sends no packets.
func LocalAddress(ctx context.Context, target string) (netip.Addr, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", target)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("route to %s: %w", target, unwrapURL(err))
	}
	defer conn.Close() //nolint:errcheck // nothing was sent

	local, ok := conn.LocalAddr().(*net.UDPAddr)
	if !ok {
		return netip.Addr{}, fmt.Errorf("route to %s: local address of type %T", target, conn.LocalAddr())
	}
	addr := local.AddrPort().Addr().Unmap().WithZone("")
	if addr.IsUnspecified() {
		return netip.Addr{}, fmt.Errorf("route to %s: no local address", target)
	}
	return addr, nil
}
