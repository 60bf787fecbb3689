package accountname

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestCandidates(t *testing.T) {
	for name, want := range map[string]string{
		"dev@corp":                 "dev",
		"Ann.Lee@example.com@corp": "ann.lee-example.com",
		"admin@corp":               "admin-corp",
		"1000@corp":                "u1000",
		strings.Repeat("a", 60):    "u" + strings.Repeat("a", 22),
	} {
		if got := Candidates(&fleet.Operator{Name: fleet.OperatorName(name)}); got[0] != want {
			t.Errorf("%s: got %v, want %s first", name, got, want)
		}
	}
}

func TestUIDFollowsThePersonAndNotTheName(t *testing.T) {
	uid := func(name fleet.OperatorName, subject string) uint32 {
		return UID(OwnerOf(&fleet.Operator{Name: name, Login: &fleet.Login{Issuer: "ldap:corp", Subject: subject}}), 0)
	}
	if uid("dev@corp", "1") != uid("renamed@corp", "1") {
		t.Error("a renamed person got another UID")
	}
	if uid("dev@corp", "1") == uid("dev@corp", "2") {
		t.Error("a reused name got its earlier holder's UID")
	}
}

// A guest chooses both their name and its domain, so they must not be able to spell a common name.
func TestDomainsThatCannotBePartOfAName(t *testing.T) {
	for _, name := range []fleet.OperatorName{"svc@backup@corp", "ann@a-very-long-department.example.com@corp"} {
		person := &fleet.Operator{Name: name}
		if got, want := Candidates(person), []string{Unique(person)}; !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
