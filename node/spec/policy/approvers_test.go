package policy

import (
	"testing"

	"fleet/node/fleet"
)

// A list of approvers must be able to supply its approvals, each from another person.
func TestCheckApprovers(t *testing.T) {
	tests := []struct {
		name     string
		from     []string
		required int
		valid    bool
	}{
		{"all of two people", []string{"ada", "bob"}, 2, true},
		{"two holders of a role", []string{fleet.RolePrefix + "sre"}, 2, true},
		{"nobody", nil, 1, false},
		{"no approval", []string{"ada"}, 0, false},
		{"more approvals than people", []string{"ada", "bob"}, 3, false},
		{"one person twice", []string{"ada", "ada"}, 2, false},
	}
	for _, tt := range tests {
		err := CheckApprovers(&fleet.Approvers{From: tt.from, Required: tt.required})

		if (err == nil) != tt.valid {
			t.Errorf("%s: got %v, want valid to be %t", tt.name, err, tt.valid)
		}
	}
}

// A role allows reading secrets after an approval. Only someone who needs no approval may grant it:
// a holder could otherwise create their own approver.
func TestWhoGrantsARoleWithApprovers(t *testing.T) {
	rules := []fleet.AccessRule{{Operations: []string{"GetSecrets"}, Paths: []string{"/prod"}}}
	locked := fleet.HeldRole{Name: "prod", Rules: rules, Approvers: &fleet.Approvers{From: []string{"ada"}, Required: 1}}
	holderOf := func(roles ...fleet.HeldRole) *Permissions { return Of(&fleet.Operator{Name: "bob", Held: roles}) }

	tests := []struct {
		name      string
		granter   *Permissions
		wantLacks bool
	}{
		{"needs no approval", holderOf(fleet.HeldRole{Name: "secrets", Rules: rules}), false},
		{"holds the same role", holderOf(locked), true},
		{"holds nothing", holderOf(), true},
	}
	for _, tt := range tests {
		what, lacks := tt.granter.Lacks(holderOf(locked))

		if lacks != tt.wantLacks {
			t.Errorf("a granter who %s: lacks is %t (%s), want %t", tt.name, lacks, what, tt.wantLacks)
		}
	}
}
