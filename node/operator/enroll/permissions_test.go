package enroll

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/protocol/bootstrap"
	"fleet/node/spec/policy"
)

func TestPermissions(t *testing.T) {
	web := map[string]string{"role": "web"}
	onWeb := func(operations ...string) fleet.Operator {
		rule := fleet.AccessRule{Operations: operations, Labels: web}
		return fleet.Operator{Held: []fleet.HeldRole{{Name: "web", Rules: []fleet.AccessRule{rule}}}}
	}
	lead := onWeb("CreateActivation", "SendCommand")

	labeled := &host{Target: Target{Labels: web}}
	unlisted := &host{Target: Target{Labels: web}, facts: bootstrap.Facts{Fleet: "f", Node: "unlisted"}}
	member := &host{wasMember: true, facts: bootstrap.Facts{Fleet: "f", Node: "member"}}
	voter := &host{wasMember: true, facts: bootstrap.Facts{Fleet: "f", Node: "voter"}}

	for _, c := range []struct {
		what     string
		operator fleet.Operator
		host     *host
		want     string
	}{
		{"within the role", lead, labeled, ""},
		{"without the label", lead, &host{}, "only on hosts with role=web"},
		{"cannot join", onWeb("SendCommand"), labeled, "may not CreateActivation"},
		{"cannot test", onWeb("CreateActivation"), labeled, "may not SendCommand"},
		{"without roles", fleet.Operator{May: []string{"SendCommand"}}, labeled, "may not CreateActivation"},
		{"a member needs no token", onWeb("SendCommand"), member, ""},
		{"voter", lead, voter, "may not SendCommand"},
		{"hidden", lead, unlisted, "outside your roles"},
		{"removed", fleet.Operator{May: []string{policy.All}}, unlisted, ""},
	} {
		check := permissionCheck{
			may:         policy.Of(&c.operator),
			testCommand: policy.Request{Operation: policy.SendCommand, Account: "root"},
			members:     map[fleet.NodeID]policy.Host{"member": {Labels: web}, "voter": {Labels: web, Voter: true}},
		}
		expectError(t, c.what, check.judge(c.host), c.want)
	}
}
