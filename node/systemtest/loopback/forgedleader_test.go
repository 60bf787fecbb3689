package loopback

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/cluster/enrollment"
	"fleet/node/devfleet"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/sim"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// TestForgedLeader has a compromised leader propose unauthorized operator requests,
// enrollments and trust changes. Every replica must reject them identically in Apply and keep
// its state unchanged.
func TestForgedLeader(t *testing.T) {
	t.Run("three replicas", func(t *testing.T) { newReplicas(t).tryAll(t) })
	t.Run("leader of a fleet", func(t *testing.T) { newStolenLeader(t).tryAll(t) })
}

// forgeryFixture holds a fleet's replicas and what a compromised leader has: its own keys, and
// requests that operators signed.
type forgeryFixture struct {
	fleet    fleet.ID
	operator fleet.OperatorName
	key      identity.PrivateKey // the operator's key, for creating genuine requests
	thief    identity.PrivateKey // a key held by the compromised leader
	trust    *identity.Trust
	node     fleet.NodeID // an enrolled node
	address  string       // of the hosts that the test enrolls; on loopback, in case real voters dial it

	now      int64 // stamp of the next entry
	replicas []*raftfsm.FSM
	propose  func(t *testing.T, b []byte) raftfsm.Answer // applied by all replicas when it returns
}

// newReplicas makes three bare state machines that get the same entries.
func newReplicas(t *testing.T) *forgeryFixture {
	t.Helper()
	c := &forgeryFixture{operator: "ada", key: newKey(t), thief: newKey(t), now: time.Now().UnixNano()}
	root, agent := newKey(t), newKey(t)
	c.fleet, c.node = fleet.IDOf(root.Public()), fleet.NodeIDOf(agent.Public())

	raw, err := identity.SignTrust(root, identity.Trust{
		Fleet: c.fleet, Version: 1, Epoch: 1, K: 1, FirstOperator: &identity.TrustOperator{Name: c.operator, Key: c.key.Public()},
		Voters:  []identity.TrustVoter{{Node: c.node, Key: c.thief.Public()}},
		Issuers: []identity.TrustIssuer{{Node: c.node, Key: newKey(t).Public()}},
	})
	testcheck.NoError(t, err)
	c.trust, err = identity.ParseTrust(raw, root.Public())
	testcheck.NoError(t, err)
	certificate, err := identity.NewRootCertificate(root, "test", time.Unix(0, c.now))
	testcheck.NoError(t, err)

	index := uint64(0)
	c.replicas = []*raftfsm.FSM{raftfsm.New(c.fleet), raftfsm.New(c.fleet), raftfsm.New(c.fleet)}
	c.propose = func(t *testing.T, b []byte) raftfsm.Answer {
		t.Helper()
		index++
		var first raftfsm.Answer
		for i, f := range c.replicas {
			a := f.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: b}).(raftfsm.Answer)
			if i == 0 {
				first = a
			} else if !sameError(a.Err, first.Err) {
				t.Errorf("replica %d answers %v, want %v like replica 0", i, a.Err, first.Err)
			}
		}
		return first
	}

	c.accept(t, &entry.Genesis{Payload: identity.SignGenesis(root, identity.GenesisPayload{
		Trust: raw, RootCertificate: certificate, FleetName: "test", GossipKey: bytes.Repeat([]byte{9}, 32),
		Operator: fleet.Operator{Name: c.operator, Keys: []fleet.PublicKey{c.key.Public()}, May: []string{"*"}, Created: c.now},
		Node:     fleet.Node{ID: c.node, Name: "host1", Key: agent.Public(), Address: "10.0.0.1:7790", Enrolled: c.now},
	})})
	return c
}

func sameError(a, b error) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Error() == b.Error()
}

// newStolenLeader starts a fleet of three voters and proposes through its leader.
func newStolenLeader(t *testing.T) *forgeryFixture {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "fleet")
	f := startFleet(t, devfleet.Options{Dir: dir, Nodes: 3, Quorum: 3})
	cred, stolen := f.Credential(), f.Nodes()[0]
	c := &forgeryFixture{fleet: cred.Fleet, operator: cred.Operator, key: cred.Key, now: time.Now().UnixNano(), node: stolen.ID()}

	// The thief has what is on that voter's disk.
	data, info, err := enrollment.OpenDir(filepath.Join(dir, stolen.Name()))
	testcheck.NoError(t, err)
	quorum, err := data.LoadIdentity(enrollment.Quorum)
	testcheck.NoError(t, err)
	c.thief = quorum.Key
	c.trust, err = data.Trust(info.Root())
	testcheck.NoError(t, err)

	for _, n := range f.Nodes() {
		c.replicas = append(c.replicas, sim.Inspect(n).StateMachine())
	}
	c.propose = func(t *testing.T, b []byte) raftfsm.Answer {
		t.Helper()
		return proposeOn(t, f, b)
	}
	return c
}

// proposeOn retries on the current leader until the entry is committed, and waits until all
// voters have applied it. An entry committed twice returns its first result.
func proposeOn(t *testing.T, f *devfleet.Fleet, b []byte) raftfsm.Answer {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for {
		err := errors.New("no leader")
		if leader := f.Leader(); leader != nil {
			var a raftfsm.Answer
			if a, err = sim.Inspect(leader).RaftMember().Raft.Propose(ctx, b); err == nil {
				for _, n := range f.Nodes() {
					testcheck.NoError(t, sim.Inspect(n).StateMachine().WaitApplied(ctx, a.Index))
				}
				return a
			}
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("the entry was not committed: %v", err)
		}
	}
}

func newKey(t *testing.T) identity.PrivateKey {
	t.Helper()
	k, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	return k
}

// newID returns a random UUID.
func newID(t *testing.T) string {
	t.Helper()
	s := hex.EncodeToString(nonce(t))
	return s[:8] + "-" + s[8:12] + "-4" + s[13:16] + "-" + s[16:20] + "-" + s[20:]
}

func nonce(t *testing.T) []byte {
	t.Helper()
	b := make([]byte, 16)
	_, err := rand.Read(b)
	testcheck.NoError(t, err)
	return b
}

// hash returns the state hash, which must be equal on all replicas.
func (c *forgeryFixture) hash(t *testing.T) fleet.Digest {
	t.Helper()
	for began := time.Now(); ; time.Sleep(time.Millisecond) { // one may be an entry behind
		first := c.replicas[0].Hash()
		i := slices.IndexFunc(c.replicas, func(f *raftfsm.FSM) bool { return f.Hash() != first })
		if i < 0 {
			return first
		}
		if time.Since(began) > 10*time.Second {
			t.Fatalf("replica %d has the hash %s, want %s like replica 0", i, c.replicas[i].Hash(), first)
		}
	}
}

func (c *forgeryFixture) apply(t *testing.T, body entry.Body) raftfsm.Answer {
	t.Helper()
	b, err := entry.Encode(body)
	testcheck.NoError(t, err)
	return c.propose(t, b)
}

// accept applies a genuine entry.
func (c *forgeryFixture) accept(t *testing.T, body entry.Body) raftfsm.Answer {
	t.Helper()
	a := c.apply(t, body)
	if a.Err != nil {
		t.Fatalf("a genuine %s entry was rejected: %v; want it accepted", body.Kind(), a.Err)
	}
	return a
}

// proof returns the operator's proof for a request, not yet signed.
func (c *forgeryFixture) proof(t *testing.T, operation string, request []byte) identity.Proof {
	t.Helper()
	return identity.Proof{
		Fleet: c.fleet, Operator: c.operator, Key: c.key.Public().ID(), Operation: operation, Body: fleet.Sum(request),
		Nonce: [16]byte(nonce(t)), NotAfter: c.now + int64(time.Minute),
	}
}

// authority returns a request that the operator has signed.
func (c *forgeryFixture) authority(t *testing.T, operation, id string, request any) entry.Authority {
	t.Helper()
	b, err := json.Marshal(request)
	testcheck.NoError(t, err)
	return entry.Authority{Stamp: c.now, ID: id, Request: b, Proof: identity.SignProof(c.key, c.proof(t, operation, b))}
}

// send is the operator's request to run the built-in document on one node.
func (c *forgeryFixture) send(t *testing.T) *entry.SendCommand {
	t.Helper()
	content, version, _ := document.Builtin("AWS-RunShellScript")
	return &entry.SendCommand{
		Authority: c.authority(t, "SendCommand", newID(t), entry.SendCommandV1{
			DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
			Targets:    []fleet.Target{{Key: "tag:role", Values: []string{"nobody"}}},
			Parameters: map[string][]string{"commands": {"true"}}, TimeoutSeconds: 60, MaxConcurrency: "100%", MaxErrors: "100%",
		}),
		Document: content, Version: version, ExecutionSeconds: 60,
	}
}

func (c *forgeryFixture) addTags(t *testing.T) *entry.AddTags {
	t.Helper()
	return &entry.AddTags{Authority: c.authority(t, "AddTagsToResource", "", entry.AddTagsToResourceV1{
		ResourceType: "ManagedInstance", ResourceId: string(c.node), Tags: []entry.Tag{{Key: "role", Value: "web"}},
	})}
}

// appointment returns the operator's signed request to create another operator.
func (c *forgeryFixture) appointment(t *testing.T, key fleet.PublicKey, may ...string) *entry.CreateOperator {
	t.Helper()
	return &entry.CreateOperator{Authority: c.authority(t, "CreateOperator", "", entry.CreateOperatorV1{
		Name: "op" + newID(t)[:8], PublicKey: base64.StdEncoding.EncodeToString(key[:]), May: may,
	})}
}

func (c *forgeryFixture) removal(t *testing.T, node fleet.NodeID) *entry.RemoveNode {
	t.Helper()
	return &entry.RemoveNode{Authority: c.authority(t, "DeregisterManagedInstance", "",
		entry.DeregisterManagedInstanceV1{InstanceId: string(node)})}
}

// backups returns a signed request to schedule backups encrypted to recipient.
func (c *forgeryFixture) backups(t *testing.T, recipient string) *entry.ScheduleBackup {
	t.Helper()
	return &entry.ScheduleBackup{Authority: c.authority(t, "ScheduleBackup", "",
		entry.ScheduleBackupV1{Name: "nightly", Schedule: "rate(1 day)", Directory: "/b", Keep: 1, Recipients: []string{recipient}})}
}

// activation returns a signed request for an activation that admits one host, and its code.
func (c *forgeryFixture) activation(t *testing.T) (*entry.CreateActivation, identity.Code) {
	t.Helper()
	code, err := identity.NewCode()
	testcheck.NoError(t, err)
	key := code.Key().Public()
	request := map[string]any{"RegistrationLimit": 1, "PublicKey": key[:]}
	return &entry.CreateActivation{Authority: c.authority(t, "CreateActivation", newID(t), request)}, code
}

// join returns an enrollment entry signed with agentSigns and codeSigns. Tests pass the wrong
// keys to forge one.
func (c *forgeryFixture) join(t *testing.T, activation fleet.ActivationID, agent, agentSigns, codeSigns identity.PrivateKey) *entry.Enrol {
	t.Helper()
	code, err := identity.NewCode()
	testcheck.NoError(t, err)
	b, err := identity.NewJoinRequest(identity.JoinPayload{
		Fleet: c.fleet, Activation: activation, Key: agent.Public(), Name: "stolen", Address: c.address,
		Epoch: uint32(c.now / int64(time.Second)),
	}, agent, code)
	testcheck.NoError(t, err)

	_, req, err := identity.ParseJoinRequest(b)
	testcheck.NoError(t, err)
	req.AgentSig, req.CodeSig = agentSigns.Sign(identity.UseJoin, req.Payload), codeSigns.Sign(identity.UseJoin, req.Payload)
	return &entry.Enrol{Stamp: c.now, Request: wire.MustMarshal(req)}
}

// falseTrust returns a well-formed next trust.json signed with a key other than the root key.
func (c *forgeryFixture) falseTrust(t *testing.T, of fleet.ID, by identity.PrivateKey) []byte {
	t.Helper()
	root := newKey(t)
	next := *c.trust
	next.Version, next.FirstOperator, next.Fleet = c.trust.Version+1, nil, fleet.IDOf(root.Public())
	raw, err := identity.SignTrust(root, next) // SignTrust signs only for the key's own fleet
	testcheck.NoError(t, err)

	var file struct {
		Payload   []byte `json:"payload"`
		Signature []byte `json:"signature"`
	}
	testcheck.NoError(t, json.Unmarshal(raw, &file))
	file.Payload = bytes.ReplaceAll(file.Payload, []byte(next.Fleet), []byte(of))
	file.Signature = by.Sign(identity.UseTrust, file.Payload)
	return []byte(jsonOf(t, file))
}

// forgeries are entries that must be refused, each with the kind of the error.
var forgeries = []struct {
	name  string
	kind  fleet.Kind
	forge func(t *testing.T, c *forgeryFixture) entry.Body
}{
	// Commands and labels. A proof binds the operator, the fleet, the operation and the request.
	{"command signed with the leader's key under the operator's", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		e.Proof = identity.SignProof(c.thief, c.proof(t, "SendCommand", e.Request))
		return e
	}},
	{"command signed with the leader's key", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		p := c.proof(t, "SendCommand", e.Request)
		p.Key = c.thief.Public().ID()
		e.Proof = identity.SignProof(c.thief, p)
		return e
	}},
	{"command of an operator that does not exist", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		p := c.proof(t, "SendCommand", e.Request)
		p.Operator = "mallory"
		e.Proof = identity.SignProof(c.key, p)
		return e
	}},
	{"command without a proof", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		e.Proof = []byte{0x80} // an empty map
		return e
	}},
	{"altered parameters", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		e.Request = bytes.Replace(e.Request, []byte(`"true"`), []byte(`"evil"`), 1)
		return e
	}},
	{"altered targets", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		few, all := []byte(`"Key":"tag:role","Values":["nobody"]`), []byte(`"Key":"InstanceIds","Values":["*"]`)
		if !bytes.Contains(e.Request, few) {
			t.Fatalf("the request is %s, want it to contain %s", e.Request, few)
		}
		e.Request = bytes.Replace(e.Request, few, all, 1)
		return e
	}},
	{"proof of a connection", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		e.Proof = identity.SignProof(c.key, c.proof(t, identity.OperationConnect, e.Request))
		return e
	}},
	{"proof for another fleet", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		p := c.proof(t, "SendCommand", e.Request)
		p.Fleet = fleet.IDOf(c.thief.Public())
		e.Proof = identity.SignProof(c.key, p)
		return e
	}},
	{"labels signed for as a command", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.addTags(t)
		e.Proof = identity.SignProof(c.key, c.proof(t, "SendCommand", e.Request))
		return e
	}},
	{"labels of another node", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.addTags(t)
		e.Request = bytes.Replace(e.Request, []byte(c.node), []byte(fleet.NodeIDOf(c.thief.Public())), 1)
		return e
	}},
	{"document that was not signed for", fleet.Invalid, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		e.Document = bytes.Replace(e.Document, []byte("commands"), []byte("commandz"), 1)
		return e
	}},

	// A proof works once, for a short time, and only for what its operator may do.
	{"used proof with another body", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		used, e := c.addTags(t), c.addTags(t)
		c.accept(t, used)
		e.Request, e.Proof = bytes.Replace(e.Request, []byte("web"), []byte("db"), 1), used.Proof
		return e
	}},
	{"used nonce with another body", fleet.Conflict, func(t *testing.T, c *forgeryFixture) entry.Body {
		used, e := c.addTags(t), c.addTags(t)
		c.accept(t, used)
		e.Request = bytes.Replace(e.Request, []byte("web"), []byte("db"), 1)

		was, err := identity.ParseProof(used.Proof)
		testcheck.NoError(t, err)
		p := c.proof(t, "AddTagsToResource", e.Request)
		p.Nonce = was.Nonce
		e.Proof = identity.SignProof(c.key, p)
		return e
	}},
	{"expired proof under a stamp of its time", fleet.Expired, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		c.now += 2 * int64(time.Minute)
		c.accept(t, c.addTags(t)) // moves fleet time past the proof's expiry
		return e
	}},
	{"proof that lasts too long", fleet.Expired, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.send(t)
		p := c.proof(t, "SendCommand", e.Request)
		p.NotAfter = c.now + int64(time.Hour)
		e.Proof = identity.SignProof(c.key, p)
		return e
	}},
	{"operator who may not", fleet.Denied, func(t *testing.T, c *forgeryFixture) entry.Body {
		limited := newKey(t)
		for _, f := range c.replicas {
			txn := f.Store().Write()
			txn.PutOperator(&fleet.Operator{
				Name: "limited", Keys: []fleet.PublicKey{limited.Public()}, May: []string{"AddTagsToResource"}, Created: c.now,
			})
			txn.Commit()
		}

		sign := func(operation string, a *entry.Authority) {
			p := c.proof(t, operation, a.Request)
			p.Operator, p.Key = "limited", limited.Public().ID()
			a.Proof = identity.SignProof(limited, p)
		}
		tags, e := c.addTags(t), c.send(t)
		sign("AddTagsToResource", &tags.Authority)
		sign("SendCommand", &e.Authority)

		c.accept(t, tags) // so the command fails for its operation, not for its signature
		return e
	}},

	// Activations, saved targets and backups need an operator's proof too.
	{"activation with the leader's key", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e, _ := c.activation(t)
		other, _ := c.activation(t)
		e.Request = other.Request
		return e
	}},
	{"activation deleted by nobody", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		a, _ := c.activation(t)
		c.accept(t, a)
		e := &entry.DeleteActivation{Authority: c.authority(t, "DeleteActivation", "", entry.DeleteActivationV1{ActivationId: a.ID})}
		e.Proof = identity.SignProof(c.thief, c.proof(t, "DeleteActivation", e.Request))
		return e
	}},
	{"target saved by nobody", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := &entry.PutTarget{Authority: c.authority(t, "PutTarget", "", entry.PutTargetV1{Name: "web", NodeSet: "web1"})}
		e.Proof = identity.SignProof(c.thief, c.proof(t, "PutTarget", e.Request))
		return e
	}},
	{"target widened", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := &entry.PutTarget{Authority: c.authority(t, "PutTarget", "", entry.PutTargetV1{Name: "web", NodeSet: "web1"})}
		e.Request = []byte(`{"Name":"web","NodeSet":"@*"}`)
		return e
	}},
	{"target removed by nobody", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		c.accept(t, &entry.PutTarget{Authority: c.authority(t, "PutTarget", "", entry.PutTargetV1{Name: "web", NodeSet: "web1"})})
		e := &entry.DeleteTarget{Authority: c.authority(t, "DeleteTarget", "", entry.DeleteTargetV1{Name: "web"})}
		e.Proof = identity.SignProof(c.thief, c.proof(t, "DeleteTarget", e.Request))
		return e
	}},
	{"backups for the leader", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.backups(t, "age1operators")
		e.Request = c.backups(t, "age1leaders").Request
		return e
	}},
	{"backups that the leader signed for", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.backups(t, "age1leaders")
		e.Proof = identity.SignProof(c.thief, c.proof(t, "ScheduleBackup", e.Request))
		return e
	}},

	// An enrollment needs two signatures, by the host's key and by an activation's code.
	{"enrolment without the code", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		a, _ := c.activation(t)
		c.accept(t, a)
		host := newKey(t)
		return c.join(t, fleet.ActivationID(a.ID), host, host, host)
	}},
	{"enrolment without the host's key", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		a, code := c.activation(t)
		c.accept(t, a)
		return c.join(t, fleet.ActivationID(a.ID), newKey(t), code.Key(), code.Key())
	}},
	{"enrolment with the code as the host's key", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		a, code := c.activation(t)
		c.accept(t, a)
		return c.join(t, fleet.ActivationID(a.ID), code.Key(), code.Key(), code.Key())
	}},
	{"enrolment with no activation", fleet.NotFound, func(t *testing.T, c *forgeryFixture) entry.Body {
		host := newKey(t)
		return c.join(t, fleet.ActivationID(newID(t)), host, host, c.thief)
	}},
	{"second enrolment with an activation for one", fleet.Throttled, func(t *testing.T, c *forgeryFixture) entry.Body {
		a, code := c.activation(t)
		c.accept(t, a)
		first, second := newKey(t), newKey(t)
		c.accept(t, c.join(t, fleet.ActivationID(a.ID), first, first, code.Key()))
		return c.join(t, fleet.ActivationID(a.ID), second, second, code.Key())
	}},
	{"enrolled host again, signed by another", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		a, code := c.activation(t)
		c.accept(t, a)
		host := newKey(t)
		c.accept(t, c.join(t, fleet.ActivationID(a.ID), host, host, code.Key()))
		return c.join(t, fleet.ActivationID(a.ID), host, c.thief, code.Key())
	}},

	// Only an operator or the host itself can remove a host.
	{"host removed by the leader", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.removal(t, fleet.NodeIDOf(c.thief.Public()))
		e.Proof = identity.SignProof(c.thief, c.proof(t, "DeregisterManagedInstance", e.Request))
		return e
	}},
	{"another host removed than the operator meant", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.removal(t, fleet.NodeIDOf(c.thief.Public()))
		e.Request = bytes.Replace(e.Request, []byte(fleet.NodeIDOf(c.thief.Public())), []byte(c.node), 1)
		return e
	}},
	{"host made to leave by the leader", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		own := newKey(t)
		leave := identity.Leave{Fleet: c.fleet, Node: fleet.NodeIDOf(own.Public()), Epoch: uint32(c.now / int64(time.Second))}
		b, err := identity.NewLeave(leave, own)
		testcheck.NoError(t, err)
		l, err := identity.ParseLeave(b)
		testcheck.NoError(t, err)

		payload := bytes.Replace(l.Payload, []byte(l.Node), []byte(c.node), 1)
		return &entry.Leave{Stamp: c.now, Request: identity.EncodeSigned(payload, c.thief.Sign(identity.UseLeave, payload))}
	}},

	// The leader can neither create nor remove operators, and no operator can create a stronger one.
	{"operator made by the leader", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.appointment(t, c.thief.Public(), "*")
		e.Proof = identity.SignProof(c.thief, c.proof(t, "CreateOperator", e.Request))
		return e
	}},
	{"operator appointed by the leader, as if by the root key", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := &entry.AppointOperator{Authority: c.appointment(t, c.thief.Public(), "*").Authority}
		e.Proof = identity.SignProof(c.thief, c.proof(t, "AppointOperator", e.Request))
		return e
	}},
	{"operator with another key than was signed for", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := c.appointment(t, newKey(t).Public(), "*")
		e.Request = c.appointment(t, c.thief.Public(), "*").Request
		return e
	}},
	{"operator who grants more than he has", fleet.Denied, func(t *testing.T, c *forgeryFixture) entry.Body {
		limited := newKey(t)
		few := c.appointment(t, limited.Public(), "CreateOperator")
		c.accept(t, few)

		e := c.appointment(t, newKey(t).Public(), "SendCommand")
		var named struct{ Name string }
		testcheck.NoError(t, json.Unmarshal(few.Request, &named))
		p := c.proof(t, "CreateOperator", e.Request)
		p.Operator, p.Key = fleet.OperatorName(named.Name), limited.Public().ID()
		e.Proof = identity.SignProof(limited, p)
		return e
	}},
	{"the operator dismissed by the leader", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		e := &entry.DeleteOperator{Authority: c.authority(t, "DeleteOperator", "", entry.DeleteOperatorV1{Name: "dev"})}
		e.Proof = identity.SignProof(c.thief, c.proof(t, "DeleteOperator", e.Request))
		return e
	}},

	// Genuine signatures do not remove a voter, or bring back a removed host.
	{"voter removed, signed by the operator", fleet.Conflict, func(t *testing.T, c *forgeryFixture) entry.Body {
		return c.removal(t, c.trust.Voters[0].Node)
	}},
	{"removed host enrolled again", fleet.Denied, func(t *testing.T, c *forgeryFixture) entry.Body {
		a, code := c.activation(t)
		c.accept(t, a)
		host := newKey(t)
		c.accept(t, c.join(t, fleet.ActivationID(a.ID), host, host, code.Key()))
		c.accept(t, c.removal(t, fleet.NodeIDOf(host.Public())))

		again, code := c.activation(t)
		c.accept(t, again)
		return c.join(t, fleet.ActivationID(again.ID), host, host, code.Key())
	}},

	// Only a host can change its address, and only the root key can change trust.json.
	{"address of another host", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		own := newKey(t)
		b, err := identity.NewAddressChange(identity.AddressChange{
			Fleet: c.fleet, Node: fleet.NodeIDOf(own.Public()), Address: c.address, Epoch: uint32(c.now/int64(time.Second)) + 1,
		}, own)
		testcheck.NoError(t, err)
		change, err := identity.ParseAddressChange(b)
		testcheck.NoError(t, err)

		payload := bytes.Replace(change.Payload, []byte(change.Node), []byte(c.node), 1)
		return &entry.Address{Stamp: c.now, Request: identity.EncodeSigned(payload, c.thief.Sign(identity.UseAddress, payload))}
	}},
	{"trust.json signed by a voter", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		return &entry.Trust{Stamp: c.now, Trust: c.falseTrust(t, c.fleet, c.thief)}
	}},
	{"trust.json of another root key", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		root := newKey(t)
		return &entry.Trust{Stamp: c.now, Trust: c.falseTrust(t, fleet.IDOf(root.Public()), root)}
	}},
	{"altered trust.json", fleet.Unauthenticated, func(t *testing.T, c *forgeryFixture) entry.Body {
		var file map[string][]byte
		testcheck.NoError(t, json.Unmarshal(c.trust.Raw(), &file))
		version := func(n uint32) []byte { return []byte(`"version":` + jsonOf(t, n)) }
		if !bytes.Contains(file["payload"], version(c.trust.Version)) {
			t.Fatalf("the payload is %s, want it to contain %s", file["payload"], version(c.trust.Version))
		}

		file["payload"] = bytes.Replace(file["payload"], version(c.trust.Version), version(c.trust.Version+1), 1)
		return &entry.Trust{Stamp: c.now, Trust: []byte(jsonOf(t, file))}
	}},
	{"trust.json that is not the next", fleet.Conflict, func(_ *testing.T, c *forgeryFixture) entry.Body {
		return &entry.Trust{Stamp: c.now, Trust: c.trust.Raw()}
	}},
	{"genesis of the leader's own", fleet.Conflict, func(*testing.T, *forgeryFixture) entry.Body {
		return &entry.Genesis{Payload: []byte{0x80}}
	}},
}

func jsonOf(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	testcheck.NoError(t, err)
	return string(b)
}

func (c *forgeryFixture) tryAll(t *testing.T) {
	c.address = testcheck.FreeAddress(t)

	// Control: genuine entries are accepted, so the rejections below are due to forgery.
	c.accept(t, c.send(t))
	c.accept(t, c.addTags(t))

	for _, f := range forgeries {
		t.Run(f.name, func(t *testing.T) { c.checkRejected(t, f.forge(t, c), f.kind) })
	}
}

// checkRejected requires that an entry fails with an error of a kind, and leaves the state unchanged.
func (c *forgeryFixture) checkRejected(t *testing.T, body entry.Body, want fleet.Kind) {
	t.Helper()
	for {
		from, before := c.replicas[0].Applied(), c.hash(t)
		a := c.apply(t, body)
		if fleet.KindOf(a.Err) != want {
			t.Errorf("answered %v, %v; want an error of kind %s", a.Value, a.Err, want)
		}

		after := c.hash(t)
		if after == before {
			return
		}
		if c.replicas[0].Applied() == from+1 {
			t.Errorf("the entry was rejected, but the state's hash is %s, want %s as before", after, before)
			return
		}
		// The real leader committed an unrelated entry in the meantime, so try again.
	}
}
