package scap

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

const (
	storedGroup     = `{"Content":"ds.xml","Tailoring":"web.xml","Profile":"cis","Labels":["role=web,api","prod"]}`
	storedException = `{"Rule":"sshd","Profile":"cis","Reason":"backups","Until":"2027-03-31T00:00:00Z","Labels":["role=db"]}`
)

// These are the formats of feature level 8.
func TestStoredPolicy(t *testing.T) {
	if g, err := ParseGroup([]byte(storedGroup)); err != nil || string(Encode(g)) != storedGroup {
		t.Errorf("got %+v, %v", g, err)
	}
	if e, err := ParseException([]byte(storedException)); err != nil || string(Encode(e)) != storedException {
		t.Errorf("got %+v, %v", e, err)
	}
}

func TestInvalidPolicy(t *testing.T) {
	type change struct{ old, replacement, want string }
	for _, c := range []change{
		{`"ds.xml"`, `""`, "Content is required"},
		{`"web.xml"`, `"../web.xml"`, "Tailoring: invalid name"},
		{`"Labels"`, `"Nodes"`, "Nodes"},
		{`role=web,api`, `role!=web`, "invalid label"},
		{`role=web,api`, `role=`, "invalid label"},
	} {
		_, err := ParseGroup([]byte(strings.Replace(storedGroup, c.old, c.replacement, 1)))
		testcheck.Error(t, err, fleet.Invalid, c.want)
	}

	for _, c := range []change{
		{`"sshd"`, `"a' OR '"`, "Rule: invalid name"},
		{`"backups"`, `" "`, "the reason must have"},
		{`"2027-03-31T00:00:00Z"`, `""`, "invalid Until"},
	} {
		_, err := ParseException([]byte(strings.Replace(storedException, c.old, c.replacement, 1)))
		testcheck.Error(t, err, fleet.Invalid, c.want)
	}
}

func TestLabelsMatch(t *testing.T) {
	host := map[string]string{"role": "web", "prod": ""}
	for labels, want := range map[string]bool{
		"": true, "role": true, "role=web": true, "role=db,web prod": true,
		"role=we": false, "role=web env": false, "prod=yes": false,
	} {
		if got := Labels(strings.Fields(labels)).Match(host); got != want {
			t.Errorf("%q: got %t", labels, got)
		}
	}
}

func FuzzParsePolicy(f *testing.F) {
	f.Add([]byte(storedGroup))
	f.Add([]byte(storedException))
	f.Fuzz(func(t *testing.T, content []byte) {
		if g, err := ParseGroup(content); err == nil {
			_, err := ParseGroup(Encode(g))
			testcheck.NoError(t, err)
		}
		if e, err := ParseException(content); err == nil {
			_, err := ParseException(Encode(e))
			testcheck.NoError(t, err)
		}
	})
}
