package fleet

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/compat"
)

func TestHostLacksCapability(t *testing.T) {
	const released CapabilitySet = 0
	for _, c := range []struct {
		advertised CapabilitySet
		version    string
		capability Capability
		want       bool
	}{
		{released, "0.3.0", CanTunnel, true},
		{released, "0.4.0", CanTunnel, false},
		{released, "0.4.0", CanRunHooks, true},
		{released, "0.5.0", CanRunHooks, false},
		{released, "0.5.0", CanQuote, true},
		{released, "dev", CanRunHooks, false}, // the host decides
		{released, "dev", CanQuote, true},
		{OwnCapabilities(), "0.3.0", CanBeAbandoned, false},
		{OwnCapabilities() >> 1, "0.6.0", capabilities[len(capabilities)-1].capability, true},
		{OwnCapabilities(), "0.7.0", "FromTheFuture", false},
	} {
		if got := c.advertised.Lacks(c.capability, c.version); got != c.want {
			t.Errorf("a host of release %s with the set %b lacks %s: got %t, want %t", c.version, c.advertised, c.capability, got, c.want)
		}
	}
}

func TestMarkersStandForCapabilities(t *testing.T) {
	for _, marker := range compat.Markers {
		needs := NeededCapabilities(map[string][]string{marker.Parameter: {"true"}, "commands": {"true"}})
		if len(needs) != 1 || !needs[0].Known() {
			t.Fatalf("%s needs %v, want one known capability", marker.Parameter, needs)
		}

		// Released clients look for the marker in the reason.
		if reason := needs[0].UpgradeReason(); !strings.Contains(reason, marker.Parameter) {
			t.Errorf("%q does not name %s", reason, marker.Parameter)
		}
	}
}

func TestRequireCapability(t *testing.T) {
	parameters := map[string][]string{}

	for _, c := range []Capability{CanQuote, CanReleaseDrain, CanQuote} {
		RequireCapability(parameters, c)
	}

	if got, want := NeededCapabilities(parameters), []Capability{CanQuote, CanReleaseDrain}; !slices.Equal(got, want) {
		t.Errorf("the command needs %v, want %v", got, want)
	}
}

// One reason that is too long would make the voters reject the results of other hosts too.
func TestUpgradeReasonIsShort(t *testing.T) {
	const maxReason = 256
	if reason := Capability(strings.Repeat("\U0001F600", 1000)).UpgradeReason(); len(reason) > maxReason {
		t.Errorf("the reason has %d bytes, want at most %d", len(reason), maxReason)
	}
}
