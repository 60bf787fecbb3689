package auditformat

import (
	"net/netip"
	"strings"

	"fleet/node/fleet"
)

// minCommandPrefix is the shortest abbreviation of a command ID that matches.
const minCommandPrefix = 8

// ParseAddress reads an IP address or a CIDR range. It ignores a port.
func ParseAddress(text string) (netip.Prefix, error) {
	if p, err := netip.ParsePrefix(text); err == nil {
		return p, nil
	}

	ip, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if withPort, portErr := netip.ParseAddrPort(text); portErr == nil {
		ip, err = withPort.Addr(), nil
	}
	if err != nil {
		return netip.Prefix{}, fleet.Errorf(fleet.Invalid, "invalid address %.80q: expected an IP address or a CIDR range", text)
	}
	return netip.PrefixFrom(ip.Unmap(), ip.Unmap().BitLen()), nil
}

// HasTarget reports whether a target, or one of a list of targets, is want or is below that path.
func HasTarget(target, want string) bool {
	target, want = strings.ToLower(target), strings.ToLower(want)
	if target == want {
		return true
	}

	_, err := fleet.ParseCommandID(target)
	if err == nil && len(want) >= minCommandPrefix && strings.HasPrefix(target, want) {
		return true
	}

	for name := range strings.FieldsFuncSeq(target, func(r rune) bool { return r == ' ' || r == ',' || r == '\n' }) {
		if name == want || strings.HasPrefix(name, strings.TrimSuffix(want, "/")+"/") {
			return true
		}
	}
	return false
}
