package ports

// Sets of addresses, as Windows Firewall writes them.

import (
	"net"
	"net/netip"
	"strconv"
	"strings"

	"fleet/node/document"
)

type addressRange struct{ first, last netip.Addr }

type addressSet []addressRange

// addressesOf returns the addresses of a rule's source.
func addressesOf(source netip.Prefix) addressSet {
	if !source.IsValid() {
		allIPv4 := addressesOf(netip.PrefixFrom(netip.IPv4Unspecified(), 0))
		allIPv6 := addressesOf(netip.PrefixFrom(netip.IPv6Unspecified(), 0))
		return append(allIPv4, allIPv6...)
	}

	// The last address has all host bits set.
	b := source.Addr().AsSlice()
	for bit := source.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return addressSet{{source.Addr(), last}}
}

func (s addressSet) minus(other addressSet) addressSet {
	for _, o := range other {
		var rest addressSet
		for _, r := range s {
			if o.last.Less(r.first) || r.last.Less(o.first) {
				rest = append(rest, r)
				continue
			}
			if r.first.Less(o.first) {
				rest = append(rest, addressRange{r.first, o.first.Prev()})
			}
			if o.last.Less(r.last) {
				rest = append(rest, addressRange{o.last.Next(), r.last})
			}
		}
		s = rest
	}
	return s
}

func (s addressSet) covers(other addressSet) bool { return len(other.minus(s)) == 0 }

func (s addressSet) String() string {
	if s.covers(addressesOf(netip.Prefix{})) {
		return "*"
	}
	var items []string
	for _, r := range s {
		items = append(items, r.first.String()+"-"+r.last.String())
	}
	return strings.Join(items, ",")
}

// parseAddressRange reads FIRST-LAST.
func parseAddressRange(text string) (addressRange, bool) {
	from, to, _ := strings.Cut(text, "-")
	first, firstErr := netip.ParseAddr(from)
	last, lastErr := netip.ParseAddr(to)
	hasZone := strings.Contains(text, "%")
	if firstErr != nil || lastErr != nil || hasZone {
		return addressRange{}, false
	}
	return addressRange{first, last}, first.Is4() == last.Is4() && !last.Less(first)
}

// parseAddresses reads INetFwRule.RemoteAddresses. complete is false if it skipped an item, such
// as the keyword LocalSubnet.
func parseAddresses(text string) (s addressSet, complete bool) {
	if text == "*" {
		return addressesOf(netip.Prefix{}), true
	}

	items := strings.Split(text, ",")
	for _, item := range items {
		// Windows writes an IPv4 network with a netmask, as in 10.0.0.0/255.0.0.0.
		address, suffix, _ := strings.Cut(item, "/")
		if ones, bits := net.IPMask(net.ParseIP(suffix).To4()).Size(); bits != 0 {
			item = address + "/" + strconv.Itoa(ones)
		}

		if r, ok := parseAddressRange(item); ok {
			s = append(s, r)
		} else if p, ok := document.ParseNetwork(item); ok {
			s = append(s, addressesOf(p)...)
		}
	}
	return s, len(s) == len(items)
}
