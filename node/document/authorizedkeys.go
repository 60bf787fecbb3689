package document

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/lazyregexp"
)

// keyOption matches the options of authorized_keys. sshd ignores a key that has any other.
var keyOption = lazyregexp.New(`(?i)^(restrict|cert-authority|(no-)?((agent|port|x11)-forwarding|(touch|verify)-required|pty|user-rc)|` +
	`(command|permitlisten|principals)=".*"|environment="\w+=.*"|expiry-time="\d{8}(\d{4}|\d{6})?(Z|UTC)?"|` +
	`from=".+"|permitopen="(\[.+]|[^:/]+)[:/](\*|0*[1-9]\d*|[a-z][\w-]*)"|tunnel="(\d+|any)")$`)

// invalidKeyOption returns the index of an option for which sshd refuses a key, or -1.
func invalidKeyOption(options []string) int {
	seen := map[string]bool{}
	return slices.IndexFunc(options, func(option string) bool {
		name, value, _ := strings.Cut(strings.ToLower(option), "=")
		repeated := seen[name] && slices.Contains([]string{"command", "from", "principals"}, name)
		seen[name] = true
		if repeated || !keyOption.MatchString(option) {
			return true
		}

		if name != "from" {
			return false
		}
		sources := strings.Split(strings.Trim(value, `"`), ",")
		return slices.ContainsFunc(sources, isInvalidSource)
	})
}

// isInvalidSource checks one pattern of the option from.
func isInvalidSource(pattern string) bool {
	pattern = strings.TrimPrefix(pattern, "!")
	address, _, isNetwork := strings.Cut(pattern, "/")
	if _, err := netip.ParseAddr(address); err != nil || !isNetwork {
		return pattern == ""
	}
	network, err := netip.ParsePrefix(pattern)
	return err != nil || network != network.Masked()
}

// AuthorizedKeys returns one line for each key in the input authorizedKeys. A value can have
// several lines. Errors quote nothing, because a line may be a private key.
func AuthorizedKeys(values []string) (keys []string, _ error) {
	lines := strings.FieldsFunc(strings.Join(values, "\n"), func(c rune) bool { return c == '\n' || c == '\r' })
	for _, line := range lines {
		line = strings.TrimSpace(strings.TrimPrefix(line, "\ufeff"))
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
