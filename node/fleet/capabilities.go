package fleet

// A command names the capabilities that it needs, and each host advertises those that it has. The leader
// does not send a command to a host that lacks one. A host also checks for itself, because what the leader
// knows may be out of date.

import (
	"fmt"
	"slices"
)

// A Capability is something that the agents of older releases cannot do. Commands store its name.
type Capability string

// Known capabilities.
const (
	CanUseStoredValues Capability = "StoredValues"
	CanCheck           Capability = "Checks"
	CanTunnel          Capability = "Tunnels"
	CanCheckPackages   Capability = "PackageChecks"
	CanDryRun          Capability = "DryRuns"
	CanRunHooks        Capability = "Hooks"
	CanQuote           Capability = "Quoting"
	CanReleaseDrain    Capability = "ReleaseDrain"
	CanBeAbandoned     Capability = "Abandonment"   // it does not start an interrupted scan again; see AbandonOffline
	CanLimitChecks     Capability = "LimitedChecks" // it skips the steps that ignore the parameter Check
	CanConvertScripts  Capability = "ScriptConversion"
	CanOpenInput       Capability = "SealedInput"
	CanHold            Capability = "Holds"
)

type capabilityEntry struct {
	capability Capability
	purpose    string // completes "the host needs an upgrade for"
}

// capabilities lists what this release can do. A position is a bit of a CapabilitySet: append only.
var capabilities = []capabilityEntry{
	{CanUseStoredValues, "stored lists, secrets without a leading / and escaped values"},
	{CanCheck, "checks that change nothing"},
	{CanTunnel, "tunnels"},
	{CanCheckPackages, "checks of software packages"},
	{CanDryRun, "dry runs"},
	{CanRunHooks, "the scripts Before, After and Health"},
	{CanQuote, "values that contain shell syntax"},
	{CanReleaseDrain, "releasing a drained host"},
	{CanBeAbandoned, "abandoning a scan"},
	{CanLimitChecks, "a check of steps that ignore Check"},
	{CanConvertScripts, "scripts with CRLF line endings or a byte order mark"},
	{CanOpenInput, "sealed input (--stdin and --env NAME)"},
	{CanHold, "fleet node drain and release"},
}

// position returns the index in capabilities, or -1 if only a newer release has c.
func (c Capability) position() int {
	return slices.IndexFunc(capabilities, func(e capabilityEntry) bool { return e.capability == c })
}

// Known reports whether this release has the capability.
func (c Capability) Known() bool { return c.position() >= 0 }

// UpgradeReason returns the reason of a host that lacks the capability.
func (c Capability) UpgradeReason() string {
	purpose := fmt.Sprintf("%+.20q", string(c)) // the sender chose it
	if c.Known() {
		purpose = capabilities[c.position()].purpose
	}
	return "the host needs an upgrade for " + purpose
}

// A CapabilitySet is what a host advertises in its heartbeats.
type CapabilitySet uint64

// OwnCapabilities returns the set of this release.
func OwnCapabilities() CapabilitySet { return 1<<len(capabilities) - 1 }

// TooOld reports whether a host runs a release before 0.6.0. It can be upgraded, and nothing else.
func (s CapabilitySet) TooOld() bool { return s == 0 }

// WarnHostTooOld is the code of the warning that voters add to the heartbeats of such a host.
const WarnHostTooOld = "HostTooOld"

// ReasonHostTooOld is why such a host gets no command, and why its state is unknown.
const ReasonHostTooOld = "the host runs a release before 0.6.0, and can only be upgraded: fleet upgrade --help"

// Lacks reports whether a host is known not to have a capability.
func (s CapabilitySet) Lacks(c Capability) bool {
	if !c.Known() {
		return false // the host may be newer than this voter
	}
	return s&(1<<c.position()) == 0
}

// NeedsParameter is the reserved parameter in which a command lists the capabilities that it needs.
const NeedsParameter = "FleetNeedsNewerAgent"

// A marker is a reserved parameter that stands for one of the first capabilities. Stored requests have
// them, and voters of release 0.6.0 add them to the commands that they derive.
const (
	ValuesMarker       = "FleetNeedsUpgrade"
	CheckMarker        = "FleetCheckNeedsUpgrade"
	TunnelsMarker      = "FleetTunnelsNeedUpgrade"
	PackageCheckMarker = "FleetPackageCheckNeedsUpgrade"
	DryRunMarker       = "FleetDryRunNeedsUpgrade"
	HooksMarker        = "FleetHooksNeedUpgrade"
)

var markers = []struct {
	parameter  string
	capability Capability
}{
	{ValuesMarker, CanUseStoredValues},
	{CheckMarker, CanCheck},
	{TunnelsMarker, CanTunnel},
	{PackageCheckMarker, CanCheckPackages},
	{DryRunMarker, CanDryRun},
	{HooksMarker, CanRunHooks},
}

// NeededCapabilities returns what a command with these parameters needs.
func NeededCapabilities(parameters map[string][]string) (needs []Capability) {
	for _, name := range parameters[NeedsParameter] {
		needs = append(needs, Capability(name))
	}
	for _, marker := range markers {
		if _, marked := parameters[marker.parameter]; marked {
			needs = append(needs, marker.capability)
		}
	}
	return needs
}

// RequireCapability adds a capability to those that a command needs.
func RequireCapability(parameters map[string][]string, c Capability) {
	if names := parameters[NeedsParameter]; !slices.Contains(names, string(c)) {
		parameters[NeedsParameter] = append(slices.Clip(names), string(c))
	}
}
