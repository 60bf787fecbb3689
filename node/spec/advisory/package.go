package advisory

// Most vendors publish advisories for source packages, while hosts install binary packages. This file
// finds the name and version under which a vendor lists an installed package.

import (
	"strings"

	"fleet/node/lib/lazyregexp"
)

// Package is an installed package, as the inventory describes it.
type Package struct {
	Name, Version         string // the version includes the epoch and release
	Source, SourceVersion string
	Module                string // nodejs:20
	BuiltUsing            string // "linux (= 6.1.76-1)", for a package that only adds a signature
}

var (
	// builtUsing captures the name and version in "linux (= 6.1.76-1)".
	builtUsing = lazyregexp.New(`^(\S+) \(= ([^)]+)\)`)

	// kernelWrapper matches the sources that only sign or select a kernel. It captures the variant
	// without the architecture: "-aws" in linux-signed-aws, and "" in linux-signed-amd64.
	kernelWrapper = lazyregexp.New(`^linux-(?:signed|meta)(.*?)(?:-(?:amd64|arm64|i386))?$`)
)

// Upstream returns the source package that a package's code comes from, and its version.
func (p Package) Upstream() (source, version string) {
	if m := builtUsing.FindStringSubmatch(p.BuiltUsing); m != nil {
		return m[1], m[2]
	}
	if m := kernelWrapper.FindStringSubmatch(p.Source); m != nil {
		return "linux" + m[1], p.Version
	}
	return p.Source, p.SourceVersion
}

// Key returns the name and version by which a release's records refer to a package.
func (r Release) Key(p Package) (name, version string) {
	if r.distribution().byBinary {
		return p.Name, p.Version
	}
	return p.Upstream()
}

// withoutEpoch turns "1:3.0-2.el9" into "3.0-2.el9". The epoch is optional.
func withoutEpoch(version string) string { return version[strings.IndexByte(version, ':')+1:] }

// upstreamVersion turns "1:3.0-2.el9" into "3.0".
func upstreamVersion(version string) string {
	upstream, _, _ := strings.Cut(withoutEpoch(version), "-")
	return upstream
}
