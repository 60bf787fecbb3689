package document

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/lazyregexp"
)

// keyOptionPatterns has the options that can precede a key in authorized_keys; see sshd(8).
var keyOptionPatterns = []string{
	`restrict`,
	`cert-authority`,
	`(no-)?((agent|port|x11)-forwarding|(touch|verify)-required|pty|user-rc)`,
	`(command|permitlisten|principals)=".*"`,
	`environment="\w+=.*"`,
	`expiry-time="\d{8}(\d{4}|\d{6})?(Z|UTC)?"`, // YYYYMMDD, then optionally HHMM or HHMMSS
	`from=".+"`,
	`permitopen="(\[.+]|[^:/]+)[:/](\*|0*[1-9]\d*|[a-z][\w-]*)"`, // [IPv6] or a host, then *, a port or a service
	`tunnel="(\d+|any)"`,
}

// keyOption matches one valid option. sshd ignores a key that has any other.
var keyOption = lazyregexp.New(`(?i)^(` + strings.Join(keyOptionPatterns, "|") + `)$`)

// unrepeatableKeyOptions can occur only once for each key.
var unrepeatableKeyOptions = []string{"command", "from", "principals"}

// invalidKeyOption returns the index of an option for which sshd refuses a key, or -1.
func invalidKeyOption(options []string) int {
	seen := map[string]bool{}
	for i, option := range options {
		if !keyOption.MatchString(option) {
			return i
		}

		name, value, _ := strings.Cut(strings.ToLower(option), "=")
		if seen[name] && slices.Contains(unrepeatableKeyOptions, name) {
			return i
		}
		seen[name] = true

		if name == "from" {
			sources := strings.Split(strings.Trim(value, `"`), ",")
			if slices.ContainsFunc(sources, isInvalidSource) {
				return i
			}
		}
	}
	return -1
}

// isInvalidSource checks one pattern of an option such as from="10.0.0.0/8,!*.example.com".
func isInvalidSource(pattern string) bool {
	pattern = strings.TrimPrefix(pattern, "!")
	if pattern == "" {
		return true
	}

	// Anything but ADDRESS/BITS is a single address or a host pattern, and is accepted as it is.
	address, _, hasBits := strings.Cut(pattern, "/")
	if _, err := netip.ParseAddr(address); err != nil || !hasBits {
		return false
	}

	// A network must not have host bits set, as 10.0.0.1/8 does.
	network, err := netip.ParsePrefix(pattern)
	return err != nil || network != network.Masked()
}

// AuthorizedKeys returns one line for each key in the input authorizedKeys. A value can have
// several lines. Errors quote nothing, because a line may be a private key.
func AuthorizedKeys(values []string) (keys []string, _ error) {
	const byteOrderMark = "\ufeff"

	lines := strings.FieldsFunc(strings.Join(values, "\n"), func(c rune) bool { return c == '\n' || c == '\r' })
	for _, line := range lines {
		line = strings.TrimSpace(strings.TrimPrefix(line, byteOrderMark))
		if line == "" || line[0] == '#' || slices.Contains(keys, line) {
			continue
		}

		_, _, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
		if err != nil {
			return nil, fmt.Errorf("input authorizedKeys: key %d is not an SSH public key, such as ssh-ed25519 AAAA... COMMENT", len(keys)+1)
		}
		if i := invalidKeyOption(options); i >= 0 {
			return nil, fmt.Errorf("input authorizedKeys: sshd would refuse key %d: its option %d is misspelled or repeated, or its value is invalid or lacks double quotes", len(keys)+1, i+1)
		}
		keys = append(keys, line)
	}
	return keys, nil
}
