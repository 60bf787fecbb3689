package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// To release 0.4.0, the marker of a package check is a parameter like any other.
func TestPackageCheckUnderARole(t *testing.T) {
	const marker = policy.PackageCheckParameter
	allowing := func(allowed map[string][]string) fleet.AccessRule {
		r := rule("", policy.SendCommand)
		r.Documents = []fleet.DocumentRule{{Name: "AWS-RunShellScript", SHA256: []string{digest(document)}, Parameters: allowed}}
		return r
	}
	marked := map[string][]string{marker: {"true"}}
	mark := func(r *entry.SendCommandV1) { r.Parameters = marked }

	narrow := policy.OfRules([]fleet.AccessRule{allowing(nil)})
	if _, lacks := narrow.Lacks(policy.OfRules([]fleet.AccessRule{allowing(marked)})); !lacks {
		t.Error("a role covers another that also lists the marker")
	}

	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	w.must(w.role("narrow", allowing(nil)))
	w.must(w.holder("wes", "narrow"))
	w.refused(w.as("wes", w.send(1, mark)), fleet.Denied)

	w.level()
	w.must(w.as("wes", w.send(2, mark)))
	mustRoundTrip(t, w.fsm)
}
