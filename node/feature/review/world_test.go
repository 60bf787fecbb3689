package review

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// world is a state machine with the hosts in hostLabels and the administrator ada, who is also
// the console of the provider corp.
type world struct {
	t      *testing.T
	fsm    *raftfsm.FSM
	now    time.Time
	nonce  int
	groups map[string][]string // the roles of corp's groups
	trail  [][]byte
}

// Append and Sync implement raftfsm.Trail.
func (w *world) Append(_ uint64, line []byte) { w.trail = append(w.trail, line) }
func (w *world) Sync()                        {}

var keys sync.Map // by name

func key(name string) identity.PrivateKey {
	known, ok := keys.Load(name)
	if !ok {
		known, _ = keys.LoadOrStore(name, identity.KeyFromSeed(fleet.Sum([]byte(name))))
	}
	return known.(identity.PrivateKey)
}

func nodeID(host string) fleet.NodeID { return fleet.NodeIDOf(key(host).Public()) }

func publicKey(who string) string {
	public := key(who).Public()
	return base64.StdEncoding.EncodeToString(public[:])
}

func newWorld(t *testing.T) *world {
	root := key("root")
	w := &world{t: t, fsm: raftfsm.New(fleet.IDOf(root.Public())), now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	w.fsm.SetTrail(w)
	trust, err := identity.SignTrust(root, identity.Trust{
		Fleet: fleet.IDOf(root.Public()), Version: 1, K: 1, FirstOperator: &identity.TrustOperator{Name: "ada", Key: key("ada").Public()},
		Voters:  []identity.TrustVoter{{Node: nodeID("voter"), Key: key("quorum").Public()}},
		Issuers: []identity.TrustIssuer{{Node: nodeID("voter"), Key: key("issuer").Public()}},
	})
	testcheck.NoError(t, err)
	certificate, err := identity.NewRootCertificate(root, "test", w.now)
	testcheck.NoError(t, err)
	w.must(&entry.Genesis{Payload: identity.SignGenesis(root, identity.GenesisPayload{
		Trust: trust, RootCertificate: certificate, FleetName: "test", GossipKey: slices.Repeat([]byte{9}, 32),
		Operator: fleet.Operator{Name: "ada", Keys: []fleet.PublicKey{key("ada").Public()}, May: []string{"*"}, Created: w.stamp()},
		Node:     fleet.Node{ID: nodeID("voter"), Name: "voter", Key: key("voter").Public(), Address: "10.0.0.1:7790", AddressEpoch: uint32(w.now.Unix()), Enrolled: w.stamp()},
	})})
	w.must(&entry.Features{Stamp: w.stamp(), Level: entry.MaxLevel})
	for _, name := range slices.Sorted(maps.Keys(hostLabels)) {
		if txn := w.fsm.Store().Write(); name == "voter" {
			txn.Abort()
		} else {
			txn.PutNode(&fleet.Node{ID: nodeID(name), Name: name, Key: key(name).Public(), Activation: "none", Enrolled: w.stamp()})
			txn.Commit()
		}
		if len(hostLabels[name]) > 0 {
			w.must(w.label("ada", name, hostLabels[name]))
		}
	}
	for _, name := range []string{"restart", "other"} {
		w.define(entry.DocumentType, name, []byte(name))
	}
	return w
}

func (w *world) view() state.View { return w.fsm.Store().View }

func (w *world) stamp() int64 { return max(w.now.UnixNano(), w.view().LastStamp()) }

func (w *world) apply(body entry.Body) raftfsm.Answer {
	b, err := entry.Encode(body)
	testcheck.NoError(w.t, err)
	return w.fsm.Apply(&raft.Log{Index: w.fsm.Applied() + 1, Type: raft.LogCommand, Data: b}).(raftfsm.Answer)
}

func (w *world) must(body entry.Body) {
	w.t.Helper()
	testcheck.NoError(w.t, w.apply(body).Err)
}

func (w *world) json(v any) []byte {
	b, err := json.Marshal(v)
	testcheck.NoError(w.t, err)
	return b
}

func (w *world) signed(who, operation string, request any) entry.Authority {
	b := w.json(request)
	w.nonce++
	return entry.Authority{Stamp: w.stamp(), Request: b, Proof: identity.SignProof(key(who), identity.Proof{
		Fleet: w.view().Fleet().ID, Operator: fleet.OperatorName(who), Key: key(who).Public().ID(), Operation: operation,
		Body: fleet.Sum(b), Nonce: [16]byte{byte(w.nonce), byte(w.nonce >> 8), byte(w.nonce >> 16)}, NotAfter: w.stamp() + int64(time.Minute),
	})}
}

func (w *world) label(who, host string, labels map[string]string) *entry.AddTags {
	req := entry.AddTagsToResourceV1{ResourceType: "ManagedInstance", ResourceId: string(nodeID(host))}
	for name, value := range labels {
		req.Tags = append(req.Tags, entry.Tag{Key: name, Value: value})
	}
	return &entry.AddTags{Authority: w.signed(who, policy.AddTags, req)}
}

func (w *world) define(typ, name string, content []byte) {
	w.t.Helper()
	w.now = w.now.Add(time.Second)
	item, e := entry.DefineItemV1{Name: name, SHA256: fleet.Sum(content).String()}, &entry.Define{Type: typ, Contents: [][]byte{content}}
	if d := w.view().Definition(typ, name); d != nil {
		item.Expect = d.Newest().N
	}
	e.Authority = w.signed("ada", e.Operation(), entry.DefineV1{Items: []entry.DefineItemV1{item}})
	w.must(e)
}

func (w *world) putOperator(req entry.PutOperatorV1) {
	w.t.Helper()
	w.must(&entry.PutOperator{Authority: w.signed("ada", "PutOperator", req)})
}

func (w *world) addOperator(name string, roles ...string) {
	w.t.Helper()
	w.putOperator(entry.PutOperatorV1{Name: name, PublicKey: publicKey(name), Roles: roles})
}

func (w *world) putRole(name string, rules ...fleet.AccessRule) {
	w.t.Helper()
	w.define(fleet.RoleType, name, policy.Encode(&fleet.AccessRole{Rules: rules}))
}

func (w *world) putProvider() {
	p := fleet.IdentityProvider{LDAP: &fleet.LDAPProvider{Consoles: []string{"ada"}}}
	for _, name := range slices.Sorted(maps.Keys(w.groups)) {
		p.Groups = append(p.Groups, fleet.GroupRoles{Group: name, Roles: w.groups[name]})
	}
	w.define(fleet.ProviderType, "corp", w.json(p))
}

func (w *world) login(user, group string, seconds int64) {
	w.t.Helper()
	login := &fleet.Login{Provider: "corp", Issuer: "ldap:corp", Subject: user, User: user, Groups: []string{group}}
	plan, err := raftfsm.PlanLogin(w.view(), login, seconds, w.stamp())
	testcheck.NoError(w.t, err)
	req := entry.CreateLeaseV1{Name: string(plan.Name), PublicKey: publicKey(string(plan.Name)), Roles: plan.Roles, Until: plan.Until, Login: login}
	w.must(&entry.CreateLease{Authority: w.signed("ada", "CreateLease", req)})
}

// askFor requests a role for four minutes, approves it, and reports whether that yielded the lease.
func (w *world) askFor(who, role, lease string) bool {
	public := key(lease).Public()
	content := w.json(fleet.AccessRequest{Name: lease, PublicKey: public[:], Seconds: 240})
	asked := w.apply(&entry.Signal{Authority: w.signed(who, policy.SignalExecution,
		entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AccessType, Role: role, Comment: "why", Content: string(content)})})
	if asked.Err != nil {
		return false
	}
	in := engine.Input{Execution: asked.Value.(string), Time: w.now.UnixNano(), Stamp: w.stamp()}
	subject := engine.Approval(w.view(), w.view().Execution(in.Execution), in, true).Subject
	w.must(&entry.Signal{Authority: w.signed("approver", policy.SignalExecution,
		entry.SignalV1{Action: fleet.SignalApprove, ExecutionId: in.Execution, SHA256: fleet.Sum([]byte(subject)).String()})})
	in.Index = w.fsm.Applied()
	e, err := engine.Next(w.view(), in)
	testcheck.NoError(w.t, err)
	sign := func(use identity.Use, b []byte) []identity.KeySignature {
		return []identity.KeySignature{{Key: key("quorum").Public().ID(), Signature: key("quorum").Sign(use, b)}}
	}
	if e.Stamp, e.Signatures = in.Stamp, sign(identity.UseDerived, e.Record); e.Effect != nil {
		e.Effect.Attestation.Signatures = sign(identity.UseEffect, e.Effect.Attestation.Statement)
	}
	w.must(e)
	return e.Effect != nil
}

// accepts reports whether the state machine accepts the signed command of an attempt.
func (w *world) accepts(who string, a attempt) bool {
	req := entry.SendCommandV1{DocumentHashType: "Sha256", InstanceIds: []string{string(nodeID(a.host))}, RunAs: strings.TrimPrefix(a.account, "root")}
	name, isCommand := strings.CutPrefix(a.what, "document ")
	content := []byte(name)
	if !isCommand {
		name, req.InstanceName, req.Parameters = entry.SessionDocument, a.host, map[string][]string{"clientKey": {"key"}}
		content, _, _ = document.Builtin(name)
	}
	if isCommand {
		req.DocumentVersion, req.Uses = "1", []entry.UseV1{{Type: entry.DocumentType, Name: name, Version: 1, SHA256: fleet.Sum(content).String()}}
	}
	if to, ok := strings.CutPrefix(a.what, "tunnel to "); ok {
		req.Parameters[policy.TunnelsParameter] = []string{to}
	}
	req.DocumentName, req.DocumentHash = name, fleet.Sum(content).String()
	e := &entry.SendCommand{Authority: w.signed(who, policy.SendCommand, req), Document: content, Version: "1", ExecutionSeconds: 60}
	e.ID = "00000000-0000-4000-8000-000000000001"
	err := w.fsm.Try(e).Err
	if kind := fleet.KindOf(err); err != nil && kind != fleet.Denied && kind != fleet.Unauthenticated {
		w.t.Fatalf("%s, %+v: %v", who, a, err)
	}
	return err == nil
}

// acceptsAfterRelabeling is like accepts, but also tries each label set that rules use.
func (w *world) acceptsAfterRelabeling(who string, a attempt) bool {
	accepted, was := w.accepts(who, a), w.view().Node(nodeID(a.host))
	for _, like := range []string{"web", "db"} {
		if accepted || w.apply(w.label(who, a.host, hostLabels[like])).Err != nil {
			break
		}
		accepted = w.accepts(who, a)
		txn := w.fsm.Store().Write()
		txn.PutNode(was)
		txn.Commit()
	}
	return accepted
}
