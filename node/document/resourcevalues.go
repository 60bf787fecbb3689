package document

// This file parses resource inputs, both for Bind and on hosts.

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// ParseMode parses octal permissions as chmod does, and returns -1 for "". JSON has no octal
// numbers, so converters turn 0644 into 420. To catch that mistake, a mode that gives the
// owner fewer permissions than others must be written with a leading zero.
func ParseMode(text string) (int, error) {
	if text == "" {
		return -1, nil
	}

	const modeBits = 12 // four octal digits
	digits := strings.TrimPrefix(text, "0o")
	mode, err := strconv.ParseUint(digits, 8, modeBits)
	if err != nil || len(digits) < 3 {
		return 0, fmt.Errorf("input mode: invalid value %.40q: expected 3 or 4 octal digits, such as 0644", text)
	}

	owner, group, others := (mode>>6)&7, (mode>>3)&7, mode&7
	ownerLacks := (group | others) &^ owner
	if text[0] != '0' && ownerLacks != 0 {
		return 0, fmt.Errorf("input mode: %s gives the owner fewer permissions than others; if that is intended, write \"0%[1]s\"", text)
	}
	return int(mode), nil
}

var serviceName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9:_.@\\-]{0,246}$`) })

// ServiceUnit returns the full name of a systemd unit: "nginx.service" for "nginx".
func ServiceUnit(name string) (string, error) {
	name = strings.TrimSpace(name)
	if !serviceName().MatchString(name) {
		return "", fmt.Errorf("invalid service %.80q: expected one unit name, without wildcards", name)
	}

	switch path.Ext(name) {
	case ".service", ".socket", ".timer", ".path":
	case ".target", ".mount", ".automount", ".swap", ".device", ".slice", ".scope":
		return "", fmt.Errorf("%s is not a service, socket, timer or path unit", name)
	default:
		name += ".service"
	}

	if strings.HasSuffix(strings.TrimSuffix(name, path.Ext(name)), "@") {
		return "", fmt.Errorf("%s is a template; name an instance, such as %s", name, strings.Replace(name, "@", "@NAME", 1))
	}
	return name, nil
}

var daemonName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\pL\pN_{][\pL\pN _.:@$#+(){}\[\]-]*$`) })

// IsDaemonName reports whether name can be a Windows service or a launchd label.
func IsDaemonName(name string) bool { return len(name) <= 256 && daemonName().MatchString(name) }

var windowsPath = sync.OnceValue(func() *regexp.Regexp {
	const (
		drive     = `[A-Za-z]:`
		separator = `[\\/]`
		name      = `[^\\/:*?"<>|]*[^\\/:*?"<>|. ]`
	)
	return regexp.MustCompile(`^` + drive + `(` + separator + `+` + name + `)+` + separator + `*$`)
})

// IsWindowsPath reports whether a path names something below the root of a drive. It excludes
// streams, and names that end in a dot or a space, which most programs cannot open.
func IsWindowsPath(path string) bool { return windowsPath().MatchString(path) }

// ParsePorts reads a port, or a range such as 6000-6010 or 6000:6010.
func ParsePorts(text string) (first, last int, ok bool) {
	from, to, isRange := strings.Cut(strings.Replace(text, ":", "-", 1), "-")
	if !isRange {
		to = from
	}

	first, firstErr := strconv.Atoi(strings.TrimSpace(from))
	last, lastErr := strconv.Atoi(strings.TrimSpace(to))
	inRange := 1 <= first && first <= last && last <= 65535
	return first, last, firstErr == nil && lastErr == nil && inRange
}

// ParseNetwork reads an address or a CIDR. It rejects an address with a zone, such as fe80::1%eth0,
// and an IPv4 network in IPv6 notation, such as ::ffff:10.0.0.0/104.
func ParseNetwork(text string) (netip.Prefix, bool) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen()), addr.Zone() == ""
	}
	p, err := netip.ParsePrefix(text)
	return p.Masked(), err == nil && !p.Addr().Is4In6()
}

// Port is the traffic that the inputs of ActionPort select.
type Port struct {
	Protocol    string // tcp or udp
	First, Last int
	Source      netip.Prefix // zero for any source of either family
}

// ParsePort reads a port such as 23, 6000-6010, 6000:6010 or 53/udp, and an address or a CIDR.
func ParsePort(port, protocol, source string) (Port, error) {
	ports, suffix, _ := strings.Cut(strings.ToLower(port), "/")
	p := Port{Protocol: cmp.Or(strings.TrimSpace(suffix), protocol, "tcp")}
	var ok bool
	p.First, p.Last, ok = ParsePorts(ports)
	knownProtocol := p.Protocol == "tcp" || p.Protocol == "udp"
	if !ok || !knownProtocol {
		return p, fmt.Errorf("input port: invalid value %.40q: expected a port from 1 to 65535, such as 23 or 53/udp, or a range, such as 6000-6010", port)
	}
	if protocol != "" && protocol != p.Protocol {
		return p, fmt.Errorf("input port specifies %s, but input protocol specifies %s", p.Protocol, protocol)
	}

	source = strings.TrimSpace(source)
	if source != "" && !strings.EqualFold(source, "any") {
		if p.Source, ok = ParseNetwork(source); !ok {
			return p, fmt.Errorf("input source: invalid value %.60q: expected an IP address or a CIDR, such as 10.0.0.0/8", source)
		}
	}
	return p, nil
}

var passwordHash = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(\*|\$[0-9a-z]+\$[A-Za-z0-9./$=,+-]+)$`) })

// CheckPasswordHash accepts a hash for /etc/shadow, or "". Its error does not show the value.
func CheckPasswordHash(hash string) error {
	if hash != "" && !passwordHash().MatchString(hash) {
		return errors.New("input passwordHash: expected a hash such as the output of openssl passwd -6, or * for no password")
	}
	return nil
}

// KeepPatterns converts the input keep of fleet:tree, which lists the files that a purge must not
// delete, to patterns for path.Match. A text with commas or spaces could be one name or several, so
// both readings count: "a,b" protects the files "a,b", "a" and "b".
func KeepPatterns(texts []string) (patterns []string, _ error) {
	// A shell negates a class with "[!", but path.Match only with "[^". The first two pairs consume
	// escapes unchanged, so that the literal bracket in `\[!` is not taken for a class.
	toMatchSyntax := strings.NewReplacer(`\\`, `\\`, `\[`, `\[`, "[!", "[^")

	for _, text := range texts {
		readings := slices.Concat([]string{text}, strings.Split(text, ","), strings.Fields(text))
		for _, reading := range readings {
			pattern := strings.TrimSpace(reading)
			if !isKeepPattern(pattern) {
				return nil, fmt.Errorf("input keep: %.80q is not a name or relative path with the wildcards *, ? and [...]", pattern)
			}
			patterns = append(patterns, toMatchSyntax.Replace(path.Clean(pattern)))
		}
	}
	return patterns, nil
}

// isKeepPattern reports whether pattern is a relative path that path.Match reads as intended.
func isKeepPattern(pattern string) bool {
	// path.Match accepts **, {a,b}, [[:digit:]] and !name, but not with their usual meaning.
	unsupported := strings.Contains(pattern, "**") || strings.Contains(pattern, "{") ||
		strings.Contains(pattern, "[:") || strings.HasPrefix(pattern, "!")
	if unsupported || path.IsAbs(pattern) {
		return false
	}

	_, err := path.Match(pattern, "") // only checks the syntax
	return err == nil
}
