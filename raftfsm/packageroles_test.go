package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

func packagesWithPrefix(prefix string) fleet.AccessRule {
	return fleet.AccessRule{Operations: []string{policy.DefinePackage}, Prefixes: []string{prefix}}
}

// The holder of a role with a prefix changes only those packages, and cannot pass on more.
func TestPackagePrefix(t *testing.T) {
	w := teams(t)
	content := []byte("{}") // only the leader parses it
	w.grant("lea", packagesWithPrefix("shop-"), rule("", "DefineRole"))
	w.must(w.defineAs(fleet.PackageType, "blog-agent", content, nil))

	w.allow("lea", w.defineAs(fleet.PackageType, "shop-agent", content, nil))
	w.deny("lea", w.defineAs(fleet.PackageType, "shop", content, nil), "only for names that start with shop-")
	w.deny("lea", w.defineAs(fleet.PackageType, "blog-agent", []byte("[]"), nil), "only for names that start with shop-")
	w.deny("lea", w.defineAs(fleet.PackageType, "blog-agent", nil, nil), "only for names that start with shop-")

	w.allow("lea", w.role("narrower", packagesWithPrefix("shop-web-")))
	w.deny("lea", w.role("wider", packagesWithPrefix("sho")), "without having DefinePackage for names that start with sho")
	w.deny("lea", w.role("all", rule("", policy.DefinePackage)), "without having DefinePackage")
	mustRoundTrip(t, w.fsm)
}

// Release 0.5.0 rejects a role that limits DefinePackage, so newer voters do too until the level rises.
func TestPackagePrefixNeedsTrustLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8 - 1})
	withDocuments := packagesWithPrefix("shop-")
	withDocuments.Operations = append(withDocuments.Operations, "DefineDocument")

	w.reject(w.role("shop", packagesWithPrefix("shop-")), "the rule has Prefixes, but no operation that changes documents")
	w.reject(w.role("shop", withDocuments), "DefinePackage applies to the whole fleet")
	w.must(w.role("all", rule("", policy.DefinePackage)))

	w.level()
	w.must(w.role("shop", withDocuments))
	mustRoundTrip(t, w.fsm)
}
