package keyring

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func key(kind byte, n int) identity.PrivateKey { return identity.KeyFromSeed([32]byte{kind, byte(n)}) }

var (
	root    = key('R', 0)
	fleetID = fleet.IDOf(root.Public())
)

// voter is a fake Host with its own state store.
type voter struct {
	n     int
	store *state.Store
}

func (v *voter) ID() fleet.NodeID                           { return fleet.NodeIDOf(key('A', v.n).Public()) }
func (v *voter) QuorumKey() identity.PrivateKey             { return key('Q', v.n) }
func (v *voter) Store() *state.Store                        { return v.store }
func (v *voter) Read(context.Context) (*state.Store, error) { return v.store, nil }
func (v *voter) Stamp() time.Time                           { return time.Unix(1, 0) }
func (v *voter) Notes() *audit.Notes                        { return nil }
func (v *voter) QuorumRPC() *rpc.Client                     { return nil }
func (v *voter) OtherVoters() []fleet.NodeID                { return nil }
func (v *voter) Log(string) *slog.Logger                    { return slog.New(slog.DiscardHandler) }
func (v *voter) Propose(context.Context, entry.Body) (raftfsm.Answer, error) {
	return raftfsm.Answer{}, nil
}

// trustOf returns a trust.json with the given voters.
func trustOf(t *testing.T, version uint32, voters ...int) *identity.Trust {
	t.Helper()
	tr := identity.Trust{Fleet: fleetID, Version: version, K: identity.ThresholdFor(len(voters))}
	for _, n := range voters {
		id := fleet.NodeIDOf(key('A', n).Public())
		tr.Voters = append(tr.Voters, identity.TrustVoter{Node: id, Key: key('Q', n).Public()})
		tr.Issuers = append(tr.Issuers, identity.TrustIssuer{Node: id, Key: key('I', n).Public()})
	}
	b, err := identity.SignTrust(root, tr)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := identity.ParseTrust(b, root.Public())
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

// keyringOf returns the keyring of voter n, with the given trust.json and committed secret key.
func keyringOf(n int, trust *identity.Trust, k *identity.SignedSecretKey) *Keyring {
	v := &voter{n, state.New()}
	txn := v.store.Write()
	txn.PutFleet(state.Fleet{ID: fleetID, Root: root.Public(), Genesis: true})
	txn.PutTrust(trust)
	if k != nil {
		txn.PutSecretKey(&state.SecretKey{Signed: k.Encode(), N: k.N})
	}
	txn.Commit()
	return New(v)
}

// No other voter signs a key that one voter forged, so no client encrypts to it.
func TestForgedKeyIsRejected(t *testing.T) {
	trust := trustOf(t, 2, 0, 1, 2)
	first, err := keyringOf(0, trust, nil).generate()
	if err != nil {
		t.Fatal(err)
	}
	honest := keyringOf(1, trust, first)
	sealed, err := secrets.Seal(&first.SecretKey, "/app/password", []byte("old"))
	if err != nil {
		t.Fatal(err)
	}
	next := func(ring secrets.Ring, n uint32, whom *identity.Trust) *identity.SignedSecretKey {
		k, err := secrets.Next(ring, n, whom, root.Public())
		if err != nil {
			t.Fatal(err)
		}
		return identity.SignSecretKey(k, key('Q', 0))
	}
	_, ring, err := keyringOf(0, trust, first).current()
	if err != nil {
		t.Fatal(err)
	}
	own := next(ring, 2, trust)
	own.Public = next(secrets.Ring{}, 2, trust).Public // only the malicious voter has the private half
	own = identity.SignSecretKey(own.SecretKey, key('Q', 0))
	for name, lie := range map[string]*identity.SignedSecretKey{
		"a public half of its own":     own,
		"without the older keys":       next(secrets.Ring{}, 2, trust),
		"for a friend instead":         next(ring, 2, trustOf(t, 3, 0, 1, 7)),
		"for itself alone":             next(ring, 2, trustOf(t, 3, 0)),
		"the number of the one before": next(ring, 1, trust),
	} {
		if _, err := honest.cosignKey(lie); err == nil {
			t.Errorf("%s: another voter signed the key", name)
		}
		if err := lie.Verify(trust, root.Public()); fleet.KindOf(err) != fleet.Unauthenticated {
			t.Errorf("%s: a client accepted the key: %v", name, err)
		}
	}
	good := next(ring, 2, trust)
	word, err := honest.cosignKey(good)
	if err != nil {
		t.Fatal(err)
	}
	good.Signatures = append(good.Signatures, word.Signatures...)
	if err := good.Verify(trust, root.Public()); err != nil {
		t.Errorf("an honest key: %v", err)
	}
	if value, err := keyringOf(2, trust, good).Open("/app/password", sealed); err != nil || string(value) != "old" {
		t.Errorf("with the next key the old secret is %q, %v", value, err)
	}
	if _, err := keyringOf(2, trust, good).Open("/app/other", sealed); fleet.KindOf(err) != fleet.Denied {
		t.Errorf("a secret under another name: %v", err)
	}
}

// A removed voter can decrypt older secrets, but not those encrypted after its removal.
func TestRemovedVoter(t *testing.T) {
	before, after := trustOf(t, 2, 0, 1, 2), trustOf(t, 3, 0, 1, 3)
	first, err := keyringOf(0, before, nil).generate()
	if err != nil {
		t.Fatal(err)
	}
	second, err := keyringOf(1, after, first).generate()
	if err != nil {
		t.Fatal(err)
	}
	later, err := secrets.Seal(&second.SecretKey, "/app/password", []byte("new"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := keyringOf(2, after, second).Open("/app/password", later); err == nil {
		t.Error("a removed voter decrypted the newest key")
	}
	if _, err := keyringOf(2, before, first).Open("/app/password", later); err == nil {
		t.Error("a removed voter decrypted a later secret with its old key")
	}
	if value, err := keyringOf(3, after, second).Open("/app/password", later); err != nil || string(value) != "new" {
		t.Errorf("a new voter: %q, %v", value, err)
	}
	if _, err := keyringOf(3, after, first).generate(); err == nil {
		t.Error("a new voter made a key without the older ones")
	}
}
