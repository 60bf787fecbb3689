package recordings

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/accountname"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// loginWorld is a state machine with one host. Its administrator ada is also the console of the provider
// corp, whose people get personal accounts with sudo. It stores no session, as if all had been deleted.
type loginWorld struct {
	t     *testing.T
	fsm   *raftfsm.FSM
	host  fleet.NodeID
	now   time.Time
	nonce byte
}

func keyOf(name string) identity.PrivateKey { return identity.KeyFromSeed(fleet.Sum([]byte(name))) }

func newLoginWorld(t *testing.T) *loginWorld {
	id := fleet.IDOf(rootKey.Public())
	hostKey, adaKey := keyOf("host").Public(), keyOf("ada").Public()
	w := &loginWorld{t: t, fsm: raftfsm.New(id), host: fleet.NodeIDOf(hostKey), now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}

	w.apply(&entry.Genesis{Payload: identity.SignGenesis(rootKey, identity.GenesisPayload{
		Trust: must(identity.SignTrust(rootKey, identity.Trust{
			Fleet: id, Version: 1, K: 1,
			FirstOperator: &identity.TrustOperator{Name: "ada", Key: adaKey},
			Voters:        []identity.TrustVoter{{Node: w.host, Key: keyOf("quorum").Public()}},
			Issuers:       []identity.TrustIssuer{{Node: w.host, Key: keyOf("issuer").Public()}},
		})),
		RootCertificate: must(identity.NewRootCertificate(rootKey, "test", w.now)),
		FleetName:       "test",
		GossipKey:       slices.Repeat([]byte{9}, 32),
		Operator:        fleet.Operator{Name: "ada", Keys: []fleet.PublicKey{adaKey}, May: []string{"*"}, Created: w.stamp()},
		Node: fleet.Node{
			ID: w.host, Name: "web1", Key: hostKey, Address: "10.0.0.1:7790", AddressEpoch: uint32(w.now.Unix()), Enrolled: w.stamp(),
		},
	})})
	w.apply(&entry.Features{Stamp: w.stamp(), Level: entry.Level7})

	rule := fleet.AccessRule{Operations: []string{policy.StartSession}, Accounts: []string{fleet.Personal}, Groups: []string{"sudo"}}
	w.define(fleet.RoleType, "admins", map[string]any{"Rules": []fleet.AccessRule{rule}})
	w.define(fleet.ProviderType, "corp", fleet.IdentityProvider{
		LDAP:   &fleet.LDAPProvider{Consoles: []string{"ada"}},
		Groups: []fleet.GroupRoles{{Group: "ops", Roles: []string{"admins"}}},
	})
	return w
}

func (w *loginWorld) view() state.View { return w.fsm.Store().View }
func (w *loginWorld) stamp() int64     { return max(w.now.UnixNano(), w.view().LastStamp()) }

func (w *loginWorld) apply(body entry.Body) {
	w.t.Helper()
	answer := w.fsm.Apply(&raft.Log{Index: w.fsm.Applied() + 1, Type: raft.LogCommand, Data: must(entry.Encode(body))})
	testcheck.NoError(w.t, answer.(raftfsm.Answer).Err)
}

func (w *loginWorld) signedByAda(operation string, request any) entry.Authority {
	body := must(json.Marshal(request))
	w.nonce++
	return entry.Authority{Stamp: w.stamp(), Request: body, Proof: identity.SignProof(keyOf("ada"), identity.Proof{
		Fleet: w.view().Fleet().ID, Operator: "ada", Key: keyOf("ada").Public().ID(), Operation: operation,
		Body: fleet.Sum(body), Nonce: [16]byte{w.nonce}, NotAfter: w.stamp() + int64(time.Minute),
	})}
}

func (w *loginWorld) define(typ, name string, value any) {
	w.t.Helper()
	content := must(json.Marshal(value))
	e := &entry.Define{Type: typ, Contents: [][]byte{content}}
	e.Authority = w.signedByAda(e.Operation(), entry.DefineV1{Items: []entry.DefineItemV1{{Name: name, SHA256: fleet.Sum(content).String()}}})
	w.apply(e)
}

// logIn logs a person in for an hour with a new key, and returns what a session of theirs would hold.
func (w *loginWorld) logIn(user, keyName string) *rpc.HeldAccess {
	w.t.Helper()
	w.now = w.now.Add(time.Second)
	key := keyOf(keyName).Public()
	login := &fleet.Login{Provider: "corp", Issuer: "ldap:corp", Subject: user, User: user, Groups: []string{"ops"}}
	plan := must(raftfsm.PlanLogin(w.view(), login, 3600, w.stamp()))
	w.apply(&entry.CreateLease{Authority: w.signedByAda("CreateLease", entry.CreateLeaseV1{
		Name: string(plan.Name), PublicKey: base64.StdEncoding.EncodeToString(key[:]), Roles: plan.Roles, Until: plan.Until, Login: login,
	})})

	owner := accountname.OwnerOf(must(w.view().Principal(plan.Name, key.ID())))
	account := fleet.PersonalAccount{Owner: owner, Name: user, UID: accountname.UID(owner, 0)}
	tx := w.fsm.Store().Write()
	tx.PutPersonalAccount(&account)
	tx.Commit()
	return &rpc.HeldAccess{
		Signer: rpc.Signer{Name: plan.Name, Key: key.ID()},
		Grant:  fleet.AccountGrant{Account: account, Groups: []string{"sudo"}},
	}
}

func (w *loginWorld) terms(held *rpc.HeldAccess) (*rpc.RecordResponse, error) {
	return heldTerms(w.view(), w.host, held, w.now.UnixNano())
}

// Jobs outlast both the command of their session and the login that opened it. Once that login has expired,
// the host is told to ask about the one that renewed it.
func TestHeldAccessFollowsRenewals(t *testing.T) {
	w := newLoginWorld(t)
	first := w.logIn("kim", "first")
	w.now = w.now.Add(50 * time.Minute)
	second := w.logIn("kim", "second")

	if terms := must(w.terms(first)); *terms.Signer != first.Signer || terms.Left != time.Hour {
		t.Errorf("during both logins: got %+v for %s, want the first login, for an hour", terms.Signer, terms.Left)
	}

	w.now = w.now.Add(20 * time.Minute)
	if terms := must(w.terms(first)); *terms.Signer != second.Signer {
		t.Errorf("after the first login: got %+v, want the second, %+v", terms.Signer, second.Signer)
	}

	w.now = w.now.Add(time.Hour)
	if _, err := w.terms(second); !IsExpired(err) {
		t.Errorf("after both logins: got %v, want an expiry", err)
	}
}

// A host supplies the access that it wants confirmed. A voter confirms only what the roles allow.
func TestHeldAccessIsChecked(t *testing.T) {
	w := newLoginWorld(t)
	for name, change := range map[string]func(*rpc.HeldAccess){
		"another group":  func(h *rpc.HeldAccess) { h.Grant.Groups = []string{"docker"} },
		"an unknown key": func(h *rpc.HeldAccess) { h.Signer.Key = fleet.KeyID{} },
	} {
		held := w.logIn("kim", name)
		change(held)
		if _, err := w.terms(held); !IsRevoked(err) {
			t.Errorf("%s: got %v, want a revocation", name, err)
		}
	}
}

// Replacing a voter suspends approved access. That hangs up its sessions, but must not kill its jobs at once.
func TestSuspendedAccessIsInconclusive(t *testing.T) {
	w := newLoginWorld(t)
	key := keyOf("approved").Public()
	tx := w.fsm.Store().Write()
	tx.PutLease(&state.Lease{
		Name: "ada-admins", Key: key, Roles: []string{"admins"}, Stamp: w.stamp() + 1, Until: w.stamp() + int64(time.Hour),
		Parent: "ada", ParentKey: keyOf("ada").Public().ID(), Execution: "request", Attestation: &entry.Attestation{}, Epoch: 99,
	})
	tx.Commit()

	_, err := w.terms(&rpc.HeldAccess{Signer: rpc.Signer{Name: "ada-admins", Key: key.ID()}})

	if fleet.KindOf(err) != fleet.Unavailable || IsExpired(err) {
		t.Errorf("got %v, want an answer that neither confirms nor ends the access", err)
	}
}

// A stolen host cannot make the audit trail attribute one person's account to another.
func TestGroupUseNamesOnlyTheOwner(t *testing.T) {
	w := newLoginWorld(t)
	kim, eve := w.logIn("kim", "kim"), w.logIn("eve", "eve")

	for signer, want := range map[rpc.Signer]fleet.OperatorName{kim.Signer: "kim@corp", eve.Signer: ""} {
		use := &rpc.GroupUse{Session: sessionID(1), Signer: signer, Jobs: true, From: *kim}
		line := must(groupUseActivity(w.view(), w.host, use, w.now))
		if line.Operator != want || line.Account() != "kim" || line.Detail["Groups"] != "sudo" {
			t.Errorf("reported for %s: got %+v, want the operator %q as kim with sudo", signer.Name, line, want)
		}
	}
}

// skewedVoter is a voter of a loginWorld whose clock is a year behind fleet time.
type skewedVoter struct {
	Host
	w *loginWorld
}

func (v skewedVoter) Store() *state.Store                        { return v.w.fsm.Store() }
func (v skewedVoter) Read(context.Context) (*state.Store, error) { return v.Store(), nil }
func (v skewedVoter) Stamp() time.Time                           { return v.w.now }
func (v skewedVoter) Now() time.Time                             { return v.w.now.AddDate(-1, 0, 0) }

// The clocks were a year ahead, and have been corrected. A login lasts for an hour of fleet time, and so
// do the jobs and the sudo that it gave.
func TestHeldAccessEndsByFleetTime(t *testing.T) {
	w := newLoginWorld(t)
	k := &Store{host: skewedVoter{w: w}}
	request := &rpc.RecordRequest{Held: w.logIn("kim", "first")}

	if terms := must(k.answerHeld(t.Context(), w.host, request)); terms.Left != time.Hour {
		t.Errorf("after the login: got %s left, want an hour", terms.Left)
	}

	w.now = w.now.Add(time.Hour)
	if _, err := k.answerHeld(t.Context(), w.host, request); !IsExpired(err) {
		t.Errorf("an hour later: got %v, want an expiry", err)
	}
}

// A person logs in while fleet time is a year ahead, and fleet time is then reset. Their jobs end at once,
// and cannot continue when the clocks reach the hour of the login again.
func TestHeldAccessEndsAtATimeReset(t *testing.T) {
	w := newLoginWorld(t)
	w.apply(&entry.Features{Stamp: w.stamp(), Level: entry.Level8})
	trueTime := w.now.Add(time.Minute)
	w.now = w.now.AddDate(1, 0, 0)
	held := w.logIn("kim", "first")
	loggedIn := w.now

	reset, _, err := w.fsm.PlanTimeReset(w.view().Trust().Epoch+1, trueTime, 0)
	testcheck.NoError(t, err)
	testcheck.NoError(t, w.fsm.ResetTime(must(reset.Sign(t.Context(), rootKey))))

	for _, w.now = range []time.Time{trueTime, loggedIn.Add(time.Minute)} {
		if _, err := w.terms(held); !IsExpired(err) && !IsRevoked(err) {
			t.Errorf("at %s: got %v, want the access to have ended", w.now, err)
		}
	}
}
