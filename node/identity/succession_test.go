package identity_test

import (
	"bytes"
	"crypto/x509"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

func numberedKey(n byte) identity.PrivateKey { return identity.KeyFromSeed([32]byte{99, n}) }

// lineage signs the trust.json of a fleet whose first root key has the number 0. Voters have
// numbers from 100.
type lineage struct{ testing.TB }

func (l lineage) trust(root byte, s *identity.Succession, version uint32, voters byte) *identity.Trust {
	l.Helper()
	first := numberedKey(0).Public()
	t := identity.Trust{Fleet: fleet.IDOf(first), Epoch: 1, Version: version, K: identity.ThresholdFor(int(voters)), Succession: s}
	for i := range voters {
		t.Voters = append(t.Voters, identity.TrustVoter{Node: fleet.NodeID("mi-0000000000000000" + string('0'+rune(i))), Key: numberedKey(100 + i).Public()})
	}
	raw, err := identity.SignTrust(numberedKey(root), t)
	testcheck.NoError(l, err)
	parsed, err := identity.ParseTrust(raw, first)
	testcheck.NoError(l, err)
	return parsed
}

func succeed(base *identity.Trust, next byte, signers ...byte) (*identity.Succession, error) {
	var by identity.Approvals
	for _, n := range signers {
		if signature := base.ApproveRoot(numberedKey(n), numberedKey(next).Public()); n < 100 {
			by.Root = signature
		} else {
			by.Voters = append(by.Voters, signature)
		}
	}
	return base.Succeed(numberedKey(0).Public(), "acme", numberedKey(next), by, time.Unix(1_800_000_000, 0))
}

func (l lineage) change(base *identity.Trust, next byte, signers ...byte) *identity.Trust {
	l.Helper()
	s, err := succeed(base, next, signers...)
	testcheck.NoError(l, err)
	return l.trust(next, s, base.Version+10, 3)
}

func TestSuccession(t *testing.T) {
	l := lineage{t}
	founded, three := l.trust(0, nil, 1, 1), l.trust(0, nil, 2, 3)
	once := l.change(three, 1, 0)
	twice, replaced := l.change(once, 2, 1), l.change(three, 3, 100, 101, 102)
	for name, c := range map[string]struct {
		held, next *identity.Trust
		want       bool
	}{
		"a rotation":                         {three, once, true},
		"two that the host missed":           {founded, twice, true},
		"all voters":                         {three, replaced, true},
		"the first key after a rotation":     {once, l.trust(0, nil, 999, 3), false},
		"the second key after two":           {twice, l.trust(1, once.Succession, 999, 3), false},
		"a longer history from a stolen key": {once, l.change(l.change(three, 8, 0), 9, 8), false},
		"the voter that was once alone":      {three, l.change(founded, 9, 100), false},
		"all voters after a veto":            {l.trust(0, nil, 3, 3), replaced, false},
	} {
		if got := c.next.Replaces(c.held); got != c.want {
			t.Errorf("%s: adopted is %v", name, got)
		}
	}
	for name, signers := range map[string][]byte{
		"no one": nil, "the new key": {9}, "a former key": {0}, "one voter": {100}, "two voters": {100, 101}, "one voter three times": {100, 100, 100},
	} {
		if _, err := succeed(once, 9, signers...); err == nil {
			t.Errorf("a change that %s approved is valid", name)
		}
	}
	if _, err := succeed(once, 0, 1); err == nil {
		t.Error("a former key became the root key again")
	}
	if !bytes.Equal(twice.Legacy().Raw(), three.Raw()) {
		t.Errorf("older releases get %s", twice.Legacy().Raw())
	}
}

func TestFormerRootCertifiesNoOne(t *testing.T) {
	l, now := lineage{t}, time.Unix(1_800_000_000, 0)
	rotated := l.change(l.trust(0, nil, 2, 3), 1, 0)
	first, err := identity.NewRootCertificate(numberedKey(0), "acme", now)
	testcheck.NoError(t, err)
	for _, c := range []struct {
		root, key byte
		want      bool
	}{{1, 50, true}, {0, 100, true}, {0, 50, false}} {
		root := [][]byte{first, rotated.Succession.Certificate}[c.root]
		leaf, err := identity.IssueQuorum(numberedKey(c.root), root, rotated.Voters[0].Node, numberedKey(c.key).Public(), now)
		testcheck.NoError(t, err)
		chain, err := x509.ParseCertificates(append(leaf, root...))
		testcheck.NoError(t, err)
		if peer, err := identity.VerifyChain(chain, rotated.Fleet, now); err != nil || rotated.Certifies(peer) != c.want {
			t.Errorf("%+v: got the opposite, or %v", c, err)
		}
	}
}

func TestSuccessionLimit(t *testing.T) {
	testcheck.Long(t)
	l := lineage{t}
	current := l.trust(0, nil, 2, 3)
	for n := range byte(99) {
		if _, err := succeed(current, n+1, n); err != nil {
			if len(current.Succession.Certificate) < identity.MaxSuccession-1<<10 {
				t.Fatalf("change %d: %v", n+1, err)
			}
			return
		}
		current = l.change(current, n+1, n) // trust.json must stay within its own limit
	}
	t.Error("the history has no limit")
}

func FuzzSuccession(f *testing.F) {
	l := lineage{f}
	rotated := l.change(l.change(l.trust(0, nil, 2, 3), 1, 0), 2, 100, 101, 102)
	f.Add(rotated.Succession.Certificate)
	f.Fuzz(func(t *testing.T, der []byte) {
		if s, err := identity.ParseSuccession(der, rotated.Fleet); err == nil && s.Pin() != rotated.Succession.Pin() {
			t.Errorf("accepted root key %s", s.Pin())
		}
	})
}
