package patchspec

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// Desired states of packages.
const (
	Present = "present"
	Absent  = "absent"
	Latest  = "latest"
)

// OwnPackage is the name of fleet's own deb and rpm.
const OwnPackage = "fleet"

// Named is a package as a user names it. Name may include an architecture.
type Named struct{ Name, Version string }

// String returns NAME or NAME=VERSION.
func (n Named) String() string { return strings.TrimSuffix(n.Name+"="+n.Version, "=") }

// namedPackage admits no option, path, group or wildcard.
var namedPackage = lazyregexp.New(`^([A-Za-z0-9_][A-Za-z0-9_.+-]{0,199}(?::[a-z0-9-]{1,20})?)(?:=([0-9][A-Za-z0-9_.+~^:-]{0,99}))?$`)

// ParseNames reads texts that list NAME or NAME=VERSION, separated by commas or spaces.
func ParseNames(state string, texts []string) (all []Named, err error) {
	list := strings.ReplaceAll(strings.Join(texts, " "), ",", " ")
	for _, word := range strings.Fields(list) {
		m := namedPackage.FindStringSubmatch(word)
		if m == nil {
			return nil, fmt.Errorf("invalid package %.80q: expected NAME or NAME=VERSION, without wildcards", word)
		}

		n := Named{Name: m[1], Version: m[2]}
		i := slices.IndexFunc(all, func(other Named) bool { return other.Name == n.Name })
		switch {
		case n.Version != "" && state != Present:
			return nil, fmt.Errorf("%s: a version requires the state present", n)
		case n.Name == OwnPackage && state == Absent:
			return nil, ErrOwnPackage
		case i < 0:
			all = append(all, n)
		case all[i] != n:
			return nil, fmt.Errorf("%s conflicts with %s", n, all[i])
		}
	}

	if len(all) == 0 {
		return nil, errors.New("specify at least one package")
	}
	return all, nil
}

// ErrOwnPackage rejects the removal of OwnPackage.
var ErrOwnPackage = errors.New("refusing to remove the package fleet, which manages this host")
