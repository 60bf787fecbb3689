package advisory

// This file decides whether a fix applies to the module stream of an installed package. An rpm
// distribution can ship parallel versions of a module, called streams, such as nodejs:18 and nodejs:20.
// Their packages have the same names, so comparing versions alone would report every fix for nodejs:20
// as missing from nodejs:18.
//
// An Affected is one entry of a vendor's record: a package, and its range of vulnerable versions.

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var numberedStream = lazyregexp.New(`:[0-9]`)

func isModular(version string) bool {
	return strings.Contains(version, ".module_el") || strings.Contains(version, ".module+el")
}

// fitsModule reports whether an entry is for the module stream of a package. Only a record's
// summary names the stream, and some summaries do not. A version such as
// "7.4.19-1.module+el8.5.0" still shows that it belongs to some module.
func (a *Affected) fitsModule(p Package, version string) bool {
	// Some records for a stream omit its main package. Load adds an entry for that package, and
	// stores the stream in a.omitted.
	if a.omitted != nil {
		return p.Module == a.omitted.stream
	}
	if a.Fixed == "" {
		return true // there is no fixed version that could belong to another stream
	}

	installed, fixed := upstreamVersion(version), upstreamVersion(a.Fixed)
	packageIsModular := p.Module != "" || isModular(version)
	switch {
	case !isModular(a.Fixed):
		return !packageIsModular
	case !packageIsModular:
		// The package is not in a module, but its fix is. That fix applies if the same version was
		// moved into a module such as virt:rhel. A numbered stream such as nodejs:12 is an
		// alternative to the package, not its successor.
		return installed == fixed && !slices.ContainsFunc(a.record.Streams, numberedStream.MatchString)
	case p.Module != "" && len(a.record.Streams) > 0:
		return slices.Contains(a.record.Streams, p.Module)
	}

	// One side does not name its stream, so infer it from the versions. The series is the stream's
	// name if the installed version starts with that, as 7.4.19 does in php:7.4. Otherwise it is
	// the major version.
	_, series, _ := strings.Cut(p.Module, ":")
	if !inSeries(installed, series) {
		series, _, _ = strings.Cut(installed, ".")
	}
	return inSeries(fixed, series)
}

// inSeries reports whether a version starts with a series: 7.4 includes 7.4.19, but not 7.40.
func inSeries(version, series string) bool { return strings.HasPrefix(version+".", series+".") }
