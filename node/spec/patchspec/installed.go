package patchspec

import (
	"slices"
	"strings"
	"time"
)

// Package is an installed package.
type Package struct {
	Target
	Section, Priority string
	Held              bool      // the host forbids any change to it
	ThirdParty        bool      // its vendor is known not to be the distribution
	Broken            string    // why it is not completely installed
	InstalledTime     time.Time // zero if unknown
}

// CutOff describes a package whose unpacking was interrupted.
const CutOff = "the package is partly installed and must be reinstalled"

// Unpacked is the Broken of a deb that dpkg has not tried to configure, usually because a
// dependency has failed.
const Unpacked = "the package is unpacked but not configured"

// HasInstalled reports whether a version is completely installed.
func HasInstalled(packages []Package, t Target) bool {
	return slices.ContainsFunc(packages, func(p Package) bool { return p.SameVersion(t) && p.Broken == "" })
}

// IsHeld reports whether the host forbids any change to the package of t.
func IsHeld(packages []Package, t Target) bool {
	return slices.ContainsFunc(packages, func(p Package) bool { return p.Held && p.SamePackage(t) })
}

// PackageLines lists packages as sorted lines of "name.arch version".
func PackageLines(packages []Package) []string {
	lines := make([]string, len(packages))
	for i, p := range packages {
		lines[i] = p.Line()
	}
	slices.Sort(lines)
	return lines
}

// TargetsWithout returns the packages of one result of PackageLines that another lacks.
func TargetsWithout(lines, other []string) (all []Target) {
	for _, line := range lines {
		if _, both := slices.BinarySearch(other, line); !both {
			id, version, _ := strings.Cut(line, " ")
			name, arch := SplitID(id)
			all = append(all, Target{Name: name, Arch: arch, Version: version})
		}
	}
	return all
}
