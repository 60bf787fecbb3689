package identity

// This file validates trust.json, the signed list of a fleet's voters and of the keys with which they
// issue certificates. The same rules apply before the file is signed and after it is parsed.

import (
	"bytes"
	"cmp"
	"slices"

	"fleet/node/fleet"
)

// Validate returns the first problem in t, or nil.
func (t *Trust) Validate() error {
	if _, err := fleet.ParseID(string(t.Fleet)); err != nil {
		return badTrust("%w", err)
	}
	if t.Version == 0 {
		return badTrust("the version must be at least 1")
	}

	voters := len(t.Voters)
	if voters != 1 && voters != 3 && voters != maxVoters {
		return badTrust("%d voters, expected 1, 3 or 5", voters)
	}
	if want := ThresholdFor(voters); t.K != want {
		return badTrust("%d voters require a signature threshold of %d, not %d", voters, want, t.K)
	}
	if len(t.Issuers) > MaxIssuers {
		return badTrust("%d issuing keys are over the limit of %d", len(t.Issuers), MaxIssuers)
	}
	if !slices.IsSortedFunc(t.Voters, compareVoters) || !slices.IsSortedFunc(t.Issuers, compareIssuers) {
		return badTrust("voters or issuing keys are not sorted")
	}

	keys := listedKeys{}
	if err := t.validateVoters(keys); err != nil {
		return err
	}
	if err := t.validateIssuers(keys); err != nil {
		return err
	}
	return t.validateFirstOperator(keys)
}

func badTrust(format string, args ...any) error {
	return fleet.Errorf(fleet.Invalid, "trust.json: "+format, args...)
}

// listedKeys holds the keys that Validate has seen. No key may be listed twice, even in different
// roles. Short IDs must be unique too, because signatures are looked up by them.
type listedKeys map[fleet.KeyID]bool

func (keys listedKeys) add(node fleet.NodeID, key fleet.PublicKey) error {
	if _, err := fleet.ParseNodeID(string(node)); err != nil {
		return badTrust("%w", err)
	}
	if key.IsZero() || keys[key.ID()] {
		return badTrust("the key of %s is missing or listed twice", node)
	}
	keys[key.ID()] = true
	return nil
}

func (t *Trust) validateVoters(keys listedKeys) error {
	listed := map[fleet.NodeID]bool{}
	for _, v := range t.Voters {
		if err := keys.add(v.Node, v.Key); err != nil {
			return err
		}
		if listed[v.Node] {
			return badTrust("voter %s is listed twice", v.Node)
		}
		listed[v.Node] = true
	}
	return nil
}

// validateIssuers allows each host one current issuing key, besides those that are being retired.
func (t *Trust) validateIssuers(keys listedKeys) error {
	hasCurrent := map[fleet.NodeID]bool{}
	for _, issuer := range t.Issuers {
		if err := keys.add(issuer.Node, issuer.Key); err != nil {
			return err
		}
		if issuer.Until > 0 {
			continue // it is being retired
		}
		if issuer.Until < 0 || hasCurrent[issuer.Node] {
			return badTrust("%s has two current issuing keys, or a negative date", issuer.Node)
		}
		hasCurrent[issuer.Node] = true
	}
	return nil
}

func (t *Trust) validateFirstOperator(keys listedKeys) error {
	o := t.FirstOperator
	if o == nil {
		return nil
	}

	if t.Version != 1 {
		return badTrust("version %d names an operator; only version 1 may", t.Version)
	}
	if _, err := fleet.ParseOperatorName(string(o.Name)); err != nil {
		return badTrust("%w", err)
	}
	if o.Key.IsZero() || keys[o.Key.ID()] {
		return badTrust("the first operator's key is missing or is also a host's key")
	}
	return nil
}

func compareVoters(a, b TrustVoter) int { return cmp.Compare(a.Node, b.Node) }

func compareIssuers(a, b TrustIssuer) int {
	return cmp.Or(cmp.Compare(a.Node, b.Node), bytes.Compare(a.Key[:], b.Key[:]))
}

// check runs Validate and the checks that involve the root key. first is the fleet's first root
// key, and root is the one that signs t.
func (t *Trust) check(first, root fleet.PublicKey) error {
	if err := t.Validate(); err != nil {
		return err
	}
	if t.Fleet != fleet.IDOf(first) {
		return fleet.Errorf(fleet.Invalid, "trust.json is for fleet %s, but the root key belongs to fleet %s",
			t.Fleet, fleet.IDOf(first))
	}

	_, isVoter := t.Voter(root.ID())
	isIssuer := slices.ContainsFunc(t.Issuers, func(i TrustIssuer) bool { return i.Key == root })
	isOperator := t.FirstOperator != nil && t.FirstOperator.Key == root
	if isVoter || isIssuer || isOperator {
		return fleet.Errorf(fleet.Invalid, "trust.json: the root key is reused in another role")
	}
	return nil
}
