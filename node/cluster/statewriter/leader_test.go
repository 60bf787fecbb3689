package statewriter

// This file has a leader for tests: a Writer with a real state machine and a real Raft log, whose
// only voter it is at first. Use it inside synctest.Test, where sleeping advances fleet time.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// proofLife is how long the tests' signatures are valid.
const proofLife = time.Minute

var keyFromSeed = testcheck.Memo(identity.KeyFromSeed)

// keyOf returns the key of an operator or a host.
func keyOf(name string) identity.PrivateKey { return keyFromSeed(fleet.Sum([]byte(name))) }

func publicKeyOf(name string) string {
	public := keyOf(name).Public()
	return base64.StdEncoding.EncodeToString(public[:])
}

func idOf(host string) fleet.NodeID { return fleet.NodeIDOf(keyOf(host).Public()) }

// A leader leads a fleet with the administrator ada, the voter ctl1, and the hosts web1 and web2,
// which have the label team=web.
type leader struct {
	*member
	t         *testing.T
	network   *network
	lastNonce byte
}

func newLeader(t *testing.T) *leader {
	t.Helper()
	return newLeaderAt(t, entry.MaxLevel)
}

// newLeaderAt returns a leader that supports every feature level, in a fleet that is still at level.
func newLeaderAt(t *testing.T, level uint32) *leader {
	t.Helper()
	l := &leader{t: t, network: newNetwork()}
	l.member = l.network.start(t, "ctl1")
	for !l.cfg.Quorum.Ready() {
		time.Sleep(time.Second)
	}

	l.commitOwn(&entry.Genesis{Payload: genesis(t, keyOf("root"))})
	l.commitOwn(&entry.Features{Stamp: time.Now().UnixNano(), Level: level})

	l.edit(func(txn *state.Txn) {
		for _, name := range []string{"web1", "web2"} {
			txn.PutNode(&fleet.Node{ID: idOf(name), Name: name, Key: keyOf(name).Public()})
		}
	})
	l.mustSend(addLabel("ada", "web1", "team", "web"))
	l.mustSend(addLabel("ada", "web2", "team", "web"))
	return l
}

func genesis(t *testing.T, root identity.PrivateKey) []byte {
	t.Helper()
	now := time.Now()
	admin := keyOf("ada").Public()

	trust, err := identity.SignTrust(root, identity.Trust{
		Fleet: fleet.IDOf(root.Public()), Version: 1, K: 1,
		Voters:        []identity.TrustVoter{{Node: idOf("ctl1"), Key: keyOf("ctl1 quorum").Public()}},
		Issuers:       []identity.TrustIssuer{{Node: idOf("ctl1"), Key: keyOf("ctl1 issuer").Public()}},
		FirstOperator: &identity.TrustOperator{Name: "ada", Key: admin},
	})
	testcheck.NoError(t, err)
	certificate, err := identity.NewRootCertificate(root, "test", now)
	testcheck.NoError(t, err)

	return identity.SignGenesis(root, identity.GenesisPayload{
		Trust: trust, RootCertificate: certificate, FleetName: "test",
		Operator: fleet.Operator{Name: "ada", Keys: []fleet.PublicKey{admin}, May: []string{"*"}, Created: now.UnixNano()},
		Node: fleet.Node{
			ID: idOf("ctl1"), Name: "ctl1", Key: keyOf("ctl1").Public(),
			Address: "10.0.0.1:7790", AddressEpoch: uint32(now.Unix()), Enrolled: now.UnixNano(),
		},
		GossipKey: bytes.Repeat([]byte{9}, entry.GossipKeySize),
	})
}

// commitOwn commits an entry that needs no operator.
func (l *leader) commitOwn(body entry.Body) {
	l.t.Helper()
	answer, err := l.Propose(l.t.Context(), body)
	testcheck.NoError(l.t, err)
	testcheck.NoError(l.t, answer.Err)
}

// edit changes the state without a log entry.
func (l *leader) edit(change func(*state.Txn)) {
	txn := l.cfg.FSM.Store().Write()
	change(txn)
	txn.Commit()
}

// addOperator creates an operator who has one role with these rules.
func (l *leader) addOperator(name string, rules ...fleet.AccessRule) {
	l.t.Helper()
	l.mustSend(put("ada", fleet.RoleType, name, string(encode(fleet.AccessRole{Rules: rules}))))
	l.mustSend(call("ada", ops.PutOperator.Name, entry.PutOperatorV1{Name: name, PublicKey: publicKeyOf(name), Roles: []string{name}}))
}

// makeEligible lets a host replicate the log without a vote.
func (l *leader) makeEligible(host string) {
	l.t.Helper()
	testcheck.NoError(l.t, l.cfg.Quorum.AddNonvoter(l.t.Context(), idOf(host), keyOf(host+" quorum").Public()))
}

// A request is what an operator signs.
type request struct {
	by        string
	operation string
	body      []byte

	// These are set for definitions.
	typ      string
	contents [][]byte
}

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}

func call(by, operation string, body any) request {
	return request{by: by, operation: operation, body: encode(body)}
}

func addLabel(by, host, key, value string) request {
	return call(by, ops.AddTagsToResource.Name, entry.AddTagsToResourceV1{
		ResourceType: "ManagedInstance", ResourceId: string(idOf(host)), Tags: []entry.Tag{{Key: key, Value: value}},
	})
}

// define returns the request for one item. content is empty if the item adds no version.
func define(by, typ string, item entry.DefineItemV1, content string) request {
	var contents [][]byte
	if content != "" {
		contents = [][]byte{[]byte(content)}
		item.SHA256 = fleet.Sum(contents[0]).String()
	}

	r := call(by, definition.Of(typ).Operation(), entry.DefineV1{Items: []entry.DefineItemV1{item}})
	r.typ, r.contents = typ, contents
	return r
}

// put returns the request for the first version of a definition.
func put(by, typ, name, content string) request {
	return define(by, typ, entry.DefineItemV1{Name: name}, content)
}

// remove returns the request to remove a definition that has one version.
func remove(by, typ, name string) request {
	return define(by, typ, entry.DefineItemV1{Name: name, Expect: 1, Remove: true}, "")
}

// A signed request can be sent in several ways.
type signed struct {
	request
	proof []byte
}

func (l *leader) newNonce() [16]byte {
	l.lastNonce++
	return [16]byte{l.lastNonce}
}

func (l *leader) sign(r request) signed { return l.signWithNonce(r, l.newNonce()) }

func (l *leader) signWithNonce(r request, nonce [16]byte) signed {
	key := keyOf(r.by)
	return signed{r, identity.SignProof(key, identity.Proof{
		Fleet:     l.cfg.FSM.Store().Fleet().ID,
		Operator:  fleet.OperatorName(r.by),
		Key:       key.Public().ID(),
		Operation: r.operation,
		Body:      fleet.Sum(r.body),
		Nonce:     nonce,
		NotAfter:  time.Now().Add(proofLife).UnixNano(),
	})}
}

// wireBody returns the body of the API call.
func (s signed) wireBody() []byte {
	if s.typ == "" {
		return s.body
	}
	return encode(fleet.SignedDefine{Request: s.body, Contents: s.contents})
}

func (s signed) asPart() fleet.ChangePart {
	if s.typ == "" {
		return fleet.ChangePart{Operation: s.operation, Request: s.body, Proof: s.proof}
	}
	return fleet.ChangePart{Type: s.typ, Request: s.body, Proof: s.proof, Contents: s.contents}
}

// send sends a request on its own.
func (l *leader) send(s signed) error { return l.sendTo(l.member, s) }

// sendTo sends a request to any member of the quorum.
func (l *leader) sendTo(m *member, s signed) error {
	_, err := m.Mutate(l.t.Context(), s.operation, s.wireBody(), s.proof)
	return err
}

// mustAnswer sends a request that has to succeed, and decodes its response into result.
func (l *leader) mustAnswer(r request, result any) {
	l.t.Helper()
	s := l.sign(r)
	response, err := l.Mutate(l.t.Context(), s.operation, s.wireBody(), s.proof)
	testcheck.NoError(l.t, err)
	testcheck.NoError(l.t, json.Unmarshal(response, result))
}

func (l *leader) mustSend(r request) {
	l.t.Helper()
	testcheck.NoError(l.t, l.send(l.sign(r)))
}

// sendChange sends requests as the parts of an atomic change.
func (l *leader) sendChange(parts ...signed) error {
	var change fleet.ApplyChangeRequest
	for _, s := range parts {
		change.Parts = append(change.Parts, s.asPart())
	}
	return l.send(l.sign(call(parts[0].by, ops.ApplyChange.Name, change)))
}

// wantNoEntry checks that an action adds nothing to the log, and returns its error.
func (l *leader) wantNoEntry(action func() error) error {
	l.t.Helper()
	before := l.cfg.FSM.Applied()
	err := action()
	if after := l.cfg.FSM.Applied(); after != before {
		l.t.Errorf("the log grew from entry %d to %d, want no new entry", before, after)
	}
	return err
}

// wantRejected checks that a request fails without a log entry.
func (l *leader) wantRejected(r request, kind fleet.Kind, message string) {
	l.t.Helper()
	err := l.wantNoEntry(func() error { return l.send(l.sign(r)) })
	testcheck.Error(l.t, err, kind, message)
}

// withLeader runs a subtest with a new leader, in simulated time.
func withLeader(t *testing.T, name string, test func(t *testing.T, l *leader)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newLeader(t)) })
	})
}
