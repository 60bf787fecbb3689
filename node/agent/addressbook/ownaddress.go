package addressbook

// This file determines the address that this host advertises to its peers. A host that listens on
// all interfaces can have many. Unless one is configured, it uses the source address that the
// operating system would choose to reach a voter.

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/roster"
)

// defaultRouteProbes are documentation addresses (RFC 5737, RFC 3849), used to look up the
// default route. Nothing is sent to them.
var defaultRouteProbes = []string{"192.0.2.1:9", "[2001:db8::1]:9"}

// Address returns this host's advertised address: the configured one, or else the detected one.
func (b *Book) Address() string { return cmp.Or(b.cfg.Advertise, *b.own.Load()) }

// SetDetected sets this host's detected address.
func (b *Book) SetDetected(addr string) { b.own.Store(&addr) }

// FindAddress detects the address to advertise: the listen address if it is specific,
// otherwise the source address of a route, or "" if there is none. It keeps the current
// address as long as the machine has it and it is in the address family used to reach the
// voters.
func (b *Book) FindAddress(ctx context.Context) string {
	listening, err := netip.ParseAddrPort(b.cfg.Transport.Addr().String())
	if err != nil {
		return ""
	}
	if !listening.Addr().IsUnspecified() {
		return netip.AddrPortFrom(listening.Addr().Unmap(), listening.Port()).String()
	}

	source := b.routeSource(ctx)
	if current, err := netip.ParseAddrPort(b.Address()); err == nil {
		familyChanged := source.IsValid() && source.Is4() != current.Addr().Is4()
		if !familyChanged && isLocalAddress(ctx, current) {
			source = current.Addr()
		}
	}

	if !source.IsValid() {
		return ""
	}
	return netip.AddrPortFrom(source, listening.Port()).String()
}

// routeSource returns the source address of the route to a voter or else of the default route. It
// returns the zero Addr if there is no route.
func (b *Book) routeSource(ctx context.Context) netip.Addr {
	for _, target := range b.routeDestinations() {
		if source, err := client.LocalAddress(ctx, target); err == nil {
			return source
		}
	}
	return netip.Addr{}
}

// isLocalAddress reports whether addr belongs to this machine. If so, the route to it starts from
// that same address.
func isLocalAddress(ctx context.Context, addr netip.AddrPort) bool {
	source, err := client.LocalAddress(ctx, addr.String())
	return err == nil && source == addr.Addr()
}

// otherFamily returns this host's addresses in the other IP family, for peers that cannot use
// the advertised one.
func (b *Book) otherFamily() []string {
	listens, err := netip.ParseAddrPort(b.cfg.Transport.Addr().String())
	if err != nil || !listens.Addr().IsUnspecified() {
		return nil
	}
	own, err := netip.ParseAddrPort(b.Address())
	if err != nil {
		return nil
	}

	const limit = roster.MaxAddressesPerHost / 2
	var all []string
	for _, addr := range enrollment.OwnAddresses() {
		inOtherFamily := addr.Is4() != own.Addr().Is4()
		if inOtherFamily && len(all) < limit {
			all = append(all, netip.AddrPortFrom(addr, listens.Port()).String())
		}
	}
	return all
}

// routeDestinations returns the destinations whose routes are used to detect this host's address.
// The first one with a route decides, so they are in order of preference:
//
//  1. The other voters' addresses in the registry, IPv4 before IPv6.
//  2. For voters without one, the addresses that this host remembers.
//  3. The default route.
func (b *Book) routeDestinations() []string {
	var registered, remembered []string
	for _, id := range b.cfg.Self.Voters() {
		if id == b.cfg.Self.ID() {
			continue
		}
		if addr := b.cfg.View.RegisteredAddress(id); addr != "" {
			registered = append(registered, addr)
		} else {
			remembered = append(remembered, b.Places.Of(id)...)
		}
	}
	slices.SortStableFunc(registered, func(a, b string) int { return cmp.Compare(Family(a), Family(b)) })

	// A dual-stack voter is remembered with both families, which is no reason to change this host's.
	var sameFamily, otherFamily []string
	for _, addr := range remembered {
		if Family(addr) == Family(b.Address()) {
			sameFamily = append(sameFamily, addr)
		} else {
			otherFamily = append(otherFamily, addr)
		}
	}
	return slices.Concat(registered, sameFamily, otherFamily, defaultRouteProbes)
}
