package definition

import (
	"bytes"
	"regexp"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

const (
	maxReaders        = 100 // per grant
	maxReaderLabelKey = 128 // bytes
)

// accountName matches a local or directory account name, or a numeric ID: up to 256 characters
// without spaces, control characters or separators, and without a leading hyphen.
var accountName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[^\s:,/\x00-\x1f-][^\s:,/\x00-\x1f]{0,255}$`) })

// ParseGrant reads the content of a grant.
func ParseGrant(content []byte) (*fleet.ReadGrant, error) {
	g := new(fleet.ReadGrant)
	if err := wire.StrictJSON(content, g); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid grant: %v", err)
	}
	return g, nil
}

// checkGrant validates a grant, which lists the hosts and accounts that may read parameters. Its
// name is a parameter, or a path that covers the parameters below it.
func checkGrant(name string, content []byte, attributes map[string]string) error {
	wrong := func(format string, args ...any) error {
		return fleet.CodeErrorf(fleet.Invalid, "ValidationException", "grant %.140s: "+format, append([]any{name}, args...)...)
	}

	g, err := ParseGrant(content)
	if err != nil {
		return err
	}

	onlyOwner := len(attributes) == 1 && attributes[fleet.OwnerAttribute] != ""
	switch {
	case name[0] != '/' && strings.Contains(name, "/"):
		return wrong("a path must begin with /")
	case len(attributes) > 0 && !onlyOwner:
		return wrong("attributes other than %s are not allowed", fleet.OwnerAttribute)
	case len(g.Readers) == 0 || len(g.Readers) > maxReaders:
		return wrong("got %d readers, expected 1 to %d", len(g.Readers), maxReaders)
	case !bytes.Equal(content, g.Encode()):
		return wrong("the content is not in canonical form")
	}

	for _, r := range g.Readers {
		for _, user := range r.Users {
			if !accountName().MatchString(user) {
				return wrong("invalid account name %.80q", user)
			}
		}
		for key := range r.Labels {
			if key == "" || len(key) > maxReaderLabelKey {
				return wrong("invalid label key %.80q", key)
			}
		}
	}
	return nil
}
