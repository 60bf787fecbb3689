package enroll

import (
	"slices"
	"testing"

	"fleet/node/protocol/bootstrap"
)

func TestLabelsOfAMember(t *testing.T) {
	type labels = map[string]string
	type recorded = map[string]bootstrap.Label
	inWeb := labels{"group/web": "true"}
	fromThisFile := recorded{"group/web": {Value: "true", Inventory: "hosts.ini"}}

	for _, c := range []struct {
		what            string
		current, wanted labels
		recorded        recorded
		noInventory     bool
		otherIdentity   bool // the host has joined again since the record was written
		want            []string
		warns           bool
	}{
		{what: "a missing label is added", wanted: labels{"env": "prod"}, want: []string{"env=prod"}},
		{what: "an equal label stays", current: labels{"env": "prod"}, wanted: labels{"env": "prod"}},
		{
			what: "its own value is replaced", current: labels{"env": "test"}, wanted: labels{"env": "prod"},
			recorded: recorded{"env": {Value: "test"}}, want: []string{"env=prod"},
		},
		{
			what: "a value that someone has changed stays", current: labels{"env": "frozen"}, wanted: labels{"env": "prod"},
			recorded: recorded{"env": {Value: "prod"}}, warns: true,
		},
		{what: "an omitted --set-label stays", current: labels{"env": "prod"}, recorded: recorded{"env": {Value: "prod"}}},
		{what: "a former group is removed", current: inWeb, recorded: fromThisFile, want: []string{"group/web-"}},
		{what: "a group that someone has added stays", current: inWeb, warns: true},
		{what: "a group of another inventory stays", current: inWeb, recorded: recorded{"group/web": {Value: "true", Inventory: "dmz.ini"}}},
		{what: "groups stay without an inventory", current: inWeb, recorded: fromThisFile, noInventory: true},
		{what: "the record of another identity does not count", current: inWeb, recorded: fromThisFile, otherIdentity: true, warns: true},
	} {
		h := &host{Target: Target{Labels: c.wanted, Inventory: "hosts.ini"}}
		h.facts.Node = "1"
		h.record = bootstrap.Record{Node: "1", Labels: c.recorded}
		if c.noInventory {
			h.Inventory = ""
		}
		if c.otherIdentity {
			h.facts.Node = "2"
		}

		got := h.planLabels(c.current).texts()

		if warned := len(h.facts.Warnings) > 0; !slices.Equal(got, c.want) || warned != c.warns {
			t.Errorf("%s: got the changes %q and the warnings %v, want %q and a warning: %t", c.what, got, h.facts.Warnings, c.want, c.warns)
		}
	}
}
