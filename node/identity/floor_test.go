package identity_test

import (
	"context"
	"encoding/json"
	"net"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

func TestTrustFloor(t *testing.T) {
	l := lineage{t}
	founded := l.trust(0, nil, 1, 1)
	three := l.trust(0, nil, 2, 3)
	rotated := l.change(three, 1, 0)
	forged := l.change(founded, 9, 100) // by the first voter, with a high version

	for name, c := range map[string]struct {
		floor, presented *identity.Trust
		accepted         bool
	}{
		"no floor":                           {nil, founded, true},
		"the floor itself":                   {three, three, true},
		"a later version":                    {three, l.trust(0, nil, 3, 3), true},
		"a later root key":                   {three, rotated, true},
		"two later root keys":                {rotated, l.change(rotated, 2, 1), true},
		"a root key that the voters chose":   {three, l.change(three, 3, 100, 101, 102), true},
		"the first version":                  {three, founded, false},
		"a root key by the first voter":      {three, forged, false},
		"that key's own successor":           {three, l.change(forged, 8, 9), false},
		"a former root key":                  {rotated, l.trust(0, nil, 999, 3), false},
		"another successor of a former root": {rotated, l.change(l.trust(0, nil, 999, 3), 7, 0), false},
	} {
		err := c.floor.Floor().Check(c.presented)
		if accepted := err == nil; accepted != c.accepted {
			t.Errorf("%s: got %v, want accepted = %t", name, err, c.accepted)
		}
	}

	for trust, weak := range map[*identity.Trust]bool{founded: true, three: false, rotated: false, forged: true, l.change(forged, 8, 9): true} {
		if got := trust.Weakness(); (got != "") != weak {
			t.Errorf("version %d: got the weakness %q, want one = %t", trust.Version, got, weak)
		}
	}
}

const testPin = "0123456789abcdef0123456789abcdef"

func TestTokenCarriesFloor(t *testing.T) {
	floor := identity.TrustFloor{Epoch: 1797768000, Version: 7, RootPin: testPin}
	token := identity.JoinToken{Activation: "00000000-0000-4000-8000-000000000001", Code: identity.NewCodeWithFloor(floor), RootPin: floor.RootPin}

	parsed, err := identity.ParseJoinToken(token.Encode())
	testcheck.NoError(t, err)
	if got := parsed.Floor(); got != floor {
		t.Errorf("got %v, want %v", got, floor)
	}
	if identity.NewCodeWithFloor(floor) == token.Code {
		t.Error("two codes are the same")
	}

	token.Code, err = identity.NewCode()
	testcheck.NoError(t, err)
	if got := token.Floor(); !got.IsZero() {
		t.Errorf("a random code has the floor %v", got)
	}
}

func TestCredentialCarriesFloor(t *testing.T) {
	want := identity.Credential{
		Fleet: testPin, Name: "acme", Operator: "ada", Key: numberedKey(1), Addresses: []string{"192.0.2.1:7790"},
		TrustFloor: identity.TrustFloor{Epoch: 2, Version: 7, RootPin: testPin},
	}
	path := filepath.Join(t.TempDir(), "credential")
	testcheck.NoError(t, identity.SaveCredential(path, want))

	// A process that loaded the file earlier must not lower the floor.
	outdated := want
	outdated.TrustFloor = identity.FirstTrustFloor
	testcheck.NoError(t, identity.SaveCredential(path, outdated))

	got, err := identity.LoadCredential(path)
	testcheck.NoError(t, err)
	if got.TrustFloor != want.TrustFloor || !slices.Equal(got.Addresses, want.Addresses) {
		t.Errorf("got %v at %v, want %v at %v", got.TrustFloor, got.Addresses, want.TrustFloor, want.Addresses)
	}

	// Earlier releases accept the extra address, and fail to dial it without any traffic.
	encoded, err := identity.EncodeCredential(want)
	testcheck.NoError(t, err)
	var file struct{ Addresses []string }
	testcheck.NoError(t, json.Unmarshal(encoded, &file))
	testcheck.NoError(t, identity.CheckAddress(file.Addresses[1]))

	host, _, err := net.SplitHostPort(file.Addresses[1])
	testcheck.NoError(t, err)
	if _, err := resolverWithoutNetwork(t).LookupHost(t.Context(), host); err == nil {
		t.Errorf("%s resolves", host)
	}
}

func resolverWithoutNetwork(t *testing.T) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		t.Error("the resolver contacted a server")
		return nil, net.ErrClosed
	}}
}

func FuzzParseTrustFloor(f *testing.F) {
	for _, seed := range []string{"1.3", " 2.7." + testPin + "\r\n", "1.0", "1", "1.2.3", "-1.2", "4294967296.1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		floor, err := identity.ParseTrustFloor(text)
		if err != nil {
			testcheck.Error(t, err, fleet.Invalid, "invalid trust floor")
			return
		}

		again, err := identity.ParseTrustFloor(floor.String())
		if err != nil || again != floor || floor.IsZero() {
			t.Errorf("%q: got %v, then %v, %v", text, floor, again, err)
		}
	})
}
