package compat

// Released hosts neither advertise capabilities nor read those that a command needs. Instead, a command
// has a marker for each: a parameter that older hosts reject as unknown. Commands keep these markers,
// because they are what makes such a host refuse.

import (
	"slices"
	"strings"
)

// The markers.
const (
	ValuesMarker       = "FleetNeedsUpgrade"
	CheckMarker        = "FleetCheckNeedsUpgrade"
	TunnelsMarker      = "FleetTunnelsNeedUpgrade"
	PackageCheckMarker = "FleetPackageCheckNeedsUpgrade"
	DryRunMarker       = "FleetDryRunNeedsUpgrade"
	HooksMarker        = "FleetHooksNeedUpgrade"

	// NeedsParameter lists all later capabilities. To a released host, it is one more marker.
	NeedsParameter = "FleetNeedsNewerAgent"
)

// A Marker is the parameter that stands for a fleet.Capability.
type Marker struct {
	Parameter, Capability string
	olderReleases         []string // the beginnings of the versions that lack it
}

var (
	before030 = []string{"0.1.", "0.2."}
	before040 = []string{"0.1.", "0.2.", "0.3."}
	before050 = []string{"0.1.", "0.2.", "0.3.", "0.4."}
)

// Markers lists the capabilities of release 0.5.0.
var Markers = []Marker{
	{ValuesMarker, "StoredValues", before030},
	{CheckMarker, "Checks", before040},
	{TunnelsMarker, "Tunnels", before040},
	{PackageCheckMarker, "PackageChecks", before050},
	{DryRunMarker, "DryRuns", before050},
	{HooksMarker, "Hooks", before050},
}

// Supports reports whether a host that advertises nothing has a capability, judging by its version.
// A version of another form counts as 0.5.0: if that is wrong, the host itself refuses the marker.
func Supports(version, capability string) bool {
	return slices.ContainsFunc(Markers, func(m Marker) bool {
		return m.Capability == capability && !matchPrefix(m.olderReleases...)(version)
	})
}

// MarkerNote returns a suffix for a reason that is about a missing capability, or "". Released clients
// recognize such a reason by the name of the marker.
func MarkerNote(capability string) string {
	for _, m := range Markers {
		if m.Capability == capability {
			return " (" + m.Parameter + ")"
		}
	}
	return ""
}

// NamesMarker reports whether an error or a reason is about a marker.
func NamesMarker(text, marker string) bool { return strings.Contains(text, marker) }

func rejectsMarker(reason string) bool {
	return RejectsParameter(reason, NeedsParameter) ||
		slices.ContainsFunc(Markers, func(m Marker) bool { return RejectsParameter(reason, m.Parameter) })
}

// ExplainRefusal replaces the error with which a released host refuses NeedsParameter.
func ExplainRefusal(reason string) string {
	if RejectsParameter(reason, NeedsParameter) {
		return "the host needs an upgrade to release 0.6.0 for this document: fleet upgrade --help"
	}
	return reason
}
