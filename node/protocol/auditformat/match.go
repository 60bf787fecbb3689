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

	ip, err := parseIP(text)
	if err != nil {
		return netip.Prefix{}, fleet.Errorf(fleet.Invalid, "invalid address %.80q: expected an IP address or a CIDR range", text)
	}
	return netip.PrefixFrom(ip.Unmap(), ip.Unmap().BitLen()), nil
}

// parseIP reads an address with an optional port or brackets, such as "10.0.0.1:22" or "[::1]".
func parseIP(text string) (netip.Addr, error) {
	if withPort, err := netip.ParseAddrPort(text); err == nil {
		return withPort.Addr(), nil
	}
	return netip.ParseAddr(strings.Trim(text, "[]"))
}

// HasTarget reports whether the target of an audit line, which is what the action applied to, matches
// the search term want. It ignores case. Besides the whole target, want can be:
//   - the start of a command ID;
//   - one name of a list, such as "web2" for "web1, web2";
//   - a path above such a name, such as "/app" for "/app/db/password".
func HasTarget(target, want string) bool {
	target, want = strings.ToLower(target), strings.ToLower(want)
	if target == want {
		return true
	}

	_, err := fleet.ParseCommandID(target)
	isCommandID := err == nil
	if isCommandID && len(want) >= minCommandPrefix && strings.HasPrefix(target, want) {
		return true
	}

	isSeparator := func(r rune) bool { return r == ' ' || r == ',' || r == '\n' }
	for name := range strings.FieldsFuncSeq(target, isSeparator) {
		if name == want || strings.HasPrefix(name, strings.TrimSuffix(want, "/")+"/") {
			return true
		}
	}
	return false
}
