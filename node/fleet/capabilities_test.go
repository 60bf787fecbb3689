package fleet

import (
	"slices"
	"strings"
	"testing"
)

func TestHostLacksCapability(t *testing.T) {
	for _, c := range []struct {
		advertised CapabilitySet
		capability Capability
		want       bool
	}{
		{OwnCapabilities(), CanBeAbandoned, false},
		{OwnCapabilities() >> 1, capabilities[len(capabilities)-1].capability, true},
		{OwnCapabilities(), "FromTheFuture", false},
	} {
		if got := c.advertised.Lacks(c.capability); got != c.want {
			t.Errorf("a host with the set %b lacks %s: got %t, want %t", c.advertised, c.capability, got, c.want)
		}
	}
}

func TestMarkersStandForCapabilities(t *testing.T) {
	for _, marker := range markers {
		needs := NeededCapabilities(map[string][]string{marker.parameter: {"true"}, "commands": {"true"}})
		if len(needs) != 1 || !needs[0].Known() {
			t.Fatalf("%s needs %v, want one known capability", marker.parameter, needs)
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
