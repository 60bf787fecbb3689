package patchspec

import (
	"fmt"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// Target is one version of a package. An rpm's epoch 0 is left out.
type Target struct{ Name, Arch, Version string }

// ID identifies the package as "name.arch".
func (t Target) ID() string {
	if t.Arch == "" && !strings.Contains(t.Name, ".") { // a Windows update
		return t.Name
	}
	return t.Name + "." + t.Arch
}

// SameVersion reports whether two targets are the same version of the same package.
func (t Target) SameVersion(other Target) bool {
	return t.SamePackage(other) && t.Version == other.Version
}

// SamePackage allows for packages that change to or from being architecture-independent.
func (t Target) SamePackage(other Target) bool {
	if t.Name != other.Name {
		return false
	}
	return t.Arch == other.Arch || t.archIndependent() || other.archIndependent()
}

func (t Target) archIndependent() bool {
	return t.Arch == "all" || t.Arch == "noarch"
}

// SplitID splits "name.arch".
func SplitID(id string) (name, arch string) {
	i := strings.LastIndexByte(id, '.')
	if i < 0 {
		return id, ""
	}
	return id[:i], id[i+1:]
}

// Line formats the version as "name.arch version".
func (t Target) Line() string { return t.ID() + " " + t.Version }

// packageLine admits nothing that a package manager would read as an option, a glob or a path.
var packageLine = lazyregexp.New(`^(\w[\w+.-]{0,199})\.([\w-]{1,32}) (\w[\w+.:~^-]{0,199})$`)

// ParseTarget is the inverse of Target.Line, for untrusted input.
func ParseTarget(line string) (Target, error) {
	m := packageLine.FindStringSubmatch(line)
	if m == nil {
		return Target{}, fmt.Errorf("invalid package version %.100q", line)
	}
	return Target{Name: m[1], Arch: m[2], Version: m[3]}, nil
}

// NoArch is the architecture of an rpm that runs on all of them.
const NoArch = "noarch"

// WithoutEpoch removes the epoch from a version, if it has one.
func WithoutEpoch(version string) string {
	if _, rest, ok := strings.Cut(version, ":"); ok {
		return rest
	}
	return version
}
