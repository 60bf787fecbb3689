package devfleet

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
)

// raid attacks a test fleet with a stolen identity.
type raid struct {
	*scene
	*thief
	order  *order
	honest loot // an honest host's keys, to simulate captured messages
}

// endpoint is one identity (agent or quorum) of one host.
type endpoint struct {
	name   string
	member bool // the host is a quorum member
	to     rpc.Target
}

// endpoints returns the identities of all uncompromised hosts.
func (r *raid) endpoints() []endpoint {
	var all []endpoint
	for _, n := range r.Nodes() {
		if n.ID() == r.info.Node || n.Name() == heldHost {
			continue
		}
		p := endpoint{n.Name(), parseNodeIndex(n.Name()) <= r.opts.Quorum, rpc.Agent(n.ID())}
		all = append(all, p)
		if p.member {
			p.to.Role = fleet.RoleQuorum
			all = append(all, p)
		}
	}
	return all
}

// verdict is the expected outcome of a call.
type verdict int

const (
	byRole          verdict = iota // refused for the role of the certificate, before the body is read
	refused                        // understood and refused, by every host
	refusedByMember                // refused by quorum members; other hosts do not serve the method
	refusedByLeader                // refused by the leader; other hosts do not serve the method
	harmless                       // permitted; the test later checks that nothing ran or changed
)

// attack is one RPC call. try returns nil if the host accepted it.
type attack struct {
	name string
	want verdict
	try  func(ctx context.Context, r *raid, at endpoint) error
}

var (
	// errTooMuch means that a permitted call returned more than the caller may see.
	errTooMuch = errors.New("the answer gives more than the caller's right")
	// errNotTried means that the attack does not apply to this endpoint.
	errNotTried = errors.New("not tried")
)

// judge returns an error if err is not the expected outcome at an endpoint that serves the
// method. The caller handles retryable errors.
func (v verdict) judge(r *raid, err error) error {
	kind := fleet.KindOf(err)
	switch {
	case errors.Is(err, errTooMuch):
		return err
	case v == harmless, errors.Is(err, errNotTried):
		return nil
	case err == nil:
		return errors.New("the host did it")
	case v == byRole:
		if kind != fleet.Denied || !strings.Contains(err.Error(), "cannot be called by a peer with the role "+r.as.String()) {
			return fmt.Errorf("not refused for the role: %w", err)
		}
		return nil
	}
	switch kind {
	case fleet.Invalid, fleet.NotFound, fleet.Conflict, fleet.Denied, fleet.Unauthenticated:
		return nil
	}
	return fmt.Errorf("failed (%s) instead of being refused: %w", kind, err)
}

// attempt runs one attack against every endpoint. Hosts that serve the method must reject it
// explicitly, and the others must report that they do not serve it.
func (r *raid) attempt(t *testing.T, method string, a attack) {
	t.Helper()
	report := func(at endpoint, err error) {
		t.Helper()
		if err != nil {
			t.Errorf("%s, %s, at the %s identity of %s: %v", method, a.name, at.to.Role, at.name, err)
		}
	}
	led := a.want != refusedByLeader
	for _, at := range r.endpoints() {
		var err error
		switch {
		case a.want == harmless:
			report(at, a.want.judge(r, a.try(t.Context(), r, at)))
		case a.want == refusedByMember && !at.member, a.want == refusedByLeader && !at.member:
			if err = a.try(t.Context(), r, at); !retryable(err) && !errors.Is(err, errNotTried) {
				report(at, fmt.Errorf("served by a host that should not: %w", err))
			}
		case a.want == refusedByLeader:
			if err = a.try(t.Context(), r, at); !retryable(err) {
				led = true
				report(at, a.want.judge(r, err))
			}
		default:
			await(t, a.name+" is answered by "+at.name, func() bool {
				err = a.try(t.Context(), r, at)
				return !retryable(err)
			})
			report(at, a.want.judge(r, err))
		}
	}
	if led {
		return
	}
	await(t, a.name+" is answered by a leader", func() bool {
		r.deposeVictim(t)
		for _, at := range r.endpoints() {
			if err := a.try(t.Context(), r, at); !retryable(err) {
				report(at, a.want.judge(r, err))
				return true
			}
		}
		return false
	})
}

// deposeVictim makes another voter lead if the thief's victim has won an election, as it can on a busy
// machine. The victim is not among the endpoints, so none of them could answer as the leader.
func (r *raid) deposeVictim(t *testing.T) {
	if leader := r.Leader(); leader != nil && leader.ID() == r.info.Node {
		t.Logf("%s has become the leader; handing over: %v", leader.Name(), node.InternalsOf(leader).Voter().Member.Raft.TransferLeadership(t.Context()))
	}
}

// walk attacks every RPC method on every endpoint.
func (r *raid) walk(t *testing.T, attacks map[string][]attack) {
	t.Helper()
	for _, m := range rpc.Methods {
		if len(attacks[m.Name]) == 0 {
			t.Errorf("method %s has no attack for role %s: add one that shows what a stolen key can do", m.Name, r.as)
		}
		for _, a := range attacks[m.Name] {
			r.attempt(t, m.Name, a)
		}
	}
	for name := range attacks {
		if !slices.ContainsFunc(rpc.Methods, func(m rpc.Method) bool { return m.Name == name }) {
			t.Errorf("method %s is attacked and does not exist", name)
		}
	}
}

// unary builds an attack's try function for a non-streaming method.
func unary[Req, Resp any](method rpc.Op[Req, Resp], req func(r *raid, at endpoint) (*Req, error)) func(context.Context, *raid, endpoint) error {
	return func(ctx context.Context, r *raid, at endpoint) error {
		q, err := req(r, at)
		if err != nil {
			return fmt.Errorf("make the request: %w", err)
		}
		_, err = method.Call(ctx, r.rpc, at.to, q)
		return err
	}
}

func always[Req any](req Req) func(*raid, endpoint) (*Req, error) {
	return func(*raid, endpoint) (*Req, error) { return &req, nil }
}

// with sets the verdict of all attacks.
func with(v verdict, attacks []attack) []attack {
	all := slices.Clone(attacks)
	for i := range all {
		all[i].want = v
	}
	return all
}

// byAgent returns the attacks that use a stolen agent key.
func byAgent() map[string][]attack {
	all := map[string][]attack{
		rpc.MethodHeartbeat.Name: {{"its own", harmless, unary(rpc.MethodHeartbeat,
			always(rpc.HeartbeatRequest{Version: "x"}))}},
		rpc.MethodReport.Name:  reports(),
		rpc.MethodPutBlob.Name: {{"of another digest", refusedByMember, putFalseBlob(rpc.MethodPutBlob)}},
		rpc.MethodRenew.Name:   {{"its own", harmless, renewOwn}},
		rpc.MethodChangeAddress.Name: {{"of another host", refusedByMember,
			unary(rpc.MethodChangeAddress, moveAnother)}},
		rpc.MethodLeave.Name: {{"of another host", refusedByMember,
			unary(rpc.MethodLeave, forgeLeave)}},
		rpc.MethodAppoint.Name: {{"its own operator", refusedByMember,
			unary(rpc.MethodAppoint, appointOwn)}},
		rpc.MethodFetchProgram.Name: {
			{"that no command has it fetch", refused, fetchProgram(fleet.Sum([]byte("nobody has this")))},
			{"of the details of a command", refused, fetchProgram(fleet.Sum([]byte("{}")))},
		},
		rpc.MethodFetchPackage.Name: {{"without a ticket", refused, func(ctx context.Context, r *raid, at endpoint) error {
			answer, err := rpc.MethodFetchPackage.Call(ctx, r.rpc, at.to, rpc.PackageHead{Package: "a.all 1"}, nil)
			if err != nil {
				return err
			}
			return answer.Close()
		}}},
		rpc.MethodPatchTarget.Name: {{"of a command without peers", refusedByMember, unary(rpc.MethodPatchTarget,
			func(r *raid, at endpoint) (*rpc.PatchTargetRequest, error) {
				return &rpc.PatchTargetRequest{Command: r.order.id, Node: at.to.Node}, nil
			})}},
		rpc.MethodPatchBegin.Name: {{"of no installation", refusedByLeader, unary(rpc.MethodPatchBegin, always(rpc.PatchBeginRequest{}))}},
		rpc.MethodGranted.Name:    {{"what its labels give it", harmless, unary(rpc.MethodGranted, always(rpc.GrantedRequest{}))}},
		rpc.MethodInputKey.Name: {{"of another host's command", refusedByMember, unary(rpc.MethodInputKey,
			func(r *raid, _ endpoint) (*rpc.InputKeyRequest, error) {
				return &rpc.InputKeyRequest{Command: r.order.id}, nil
			})}},
		rpc.MethodReportSession.Name: {{"of no session of its own", refusedByMember, unary(rpc.MethodReportSession,
			func(r *raid, _ endpoint) (*rpc.SessionReport, error) {
				return &rpc.SessionReport{Summary: fleet.SessionSummary{CommandId: r.order.id}}, nil
			})}},
		rpc.MethodReportGroups.Name: {{"of no personal account", refusedByMember, unary(rpc.MethodReportGroups,
			func(r *raid, _ endpoint) (*rpc.GroupUseReport, error) {
				return &rpc.GroupUseReport{Uses: []rpc.GroupUse{{Session: r.order.id}}}, nil
			})}},
		rpc.MethodRecord.Name: {{"of no session of its own", refusedByMember, unary(rpc.MethodRecord,
			func(r *raid, _ endpoint) (*rpc.RecordRequest, error) {
				return &rpc.RecordRequest{Command: r.order.id, Sealed: []byte("x")}, nil
			})}},
		rpc.MethodAssignments.Name: {{"its own", harmless, unary(rpc.MethodAssignments, always(rpc.Empty{}))}},
		rpc.MethodOwnRecord.Name:   {{"its own", harmless, unary(rpc.MethodOwnRecord, always(rpc.Empty{}))}},
		rpc.MethodWithdrawn.Name:   {{"of no command", harmless, unary(rpc.MethodWithdrawn, always(rpc.WithdrawnRequest{}))}},
		rpc.MethodOnceRuns.Name:    {{"its own", harmless, unary(rpc.MethodOnceRuns, always(rpc.OnceRunsRequest{}))}},
		rpc.MethodPatchScripts.Name: {{"of no command", harmless,
			unary(rpc.MethodPatchScripts, always(rpc.WithdrawnRequest{}))}},
		rpc.MethodHostGroups.Name: {{"of no command", refusedByMember,
			unary(rpc.MethodHostGroups, always(rpc.HostGroupsRequest{}))}},
		rpc.MethodGoBack.Name: {{"of no association", refusedByMember,
			unary(rpc.MethodGoBack, always(rpc.GoBackRequest{}))}},
		rpc.MethodReportHolds.Name: {{"too many", refusedByLeader,
			unary(rpc.MethodReportHolds, always(rpc.HoldsReport{Holds: make([]fleet.Hold, fleet.MaxHolds+1)}))}},
		rpc.MethodDrainBegin.Name: {{"of no association", refusedByLeader,
			unary(rpc.MethodDrainBegin, always(rpc.DrainBeginRequest{}))}},
		rpc.MethodJobs.Name: {{"that its list does not name", harmless, func(ctx context.Context, r *raid, at endpoint) error {
			resp, err := rpc.MethodJobs.Call(ctx, r.rpc, at.to, &rpc.JobsRequest{Digests: []fleet.Digest{fleet.Sum(nil)}})
			if err == nil && len(resp.Jobs) > 0 {
				return errTooMuch
			}
			return err
		}}},
		rpc.MethodListed.Name: {{"its own", harmless, unary(rpc.MethodListed, always(rpc.ListedRequest{}))}},

		rpc.MethodStoredSets.Name: {{"plain", harmless, unary(rpc.MethodStoredSets, always(rpc.Empty{}))}},
		rpc.MethodPackage.Name:    {{"any package", harmless, unary(rpc.MethodPackage, always(rpc.PackageRequest{Name: "my-agent"}))}},
		rpc.MethodSnapshot.Name:   {{"its own", harmless, unary(rpc.MethodSnapshot, always(rpc.SnapshotRequest{}))}},
		rpc.MethodFixes.Name:      {{"of all CVEs", harmless, unary(rpc.MethodFixes, always(rpc.FixesRequest{Release: "debian-12", Patterns: []string{"*"}}))}},
		rpc.MethodMissingFixes.Name: {
			{"of any release", harmless, unary(rpc.MethodMissingFixes, always(rpc.MissingFixesRequest{Release: "debian-12"}))},
		},
		rpc.MethodFetchStored.Name: {{"of a file that is not stored", refused, func(ctx context.Context, r *raid, at endpoint) error {
			answer, err := rpc.MethodFetchStored.Call(ctx, r.rpc, at.to, rpc.BlobHead{Digest: fleet.Sum([]byte("{}"))}, nil)
			if err != nil {
				return err
			}
			return answer.Close()
		}}},
	}
	for method, attacks := range ofQuorum() {
		all[method] = with(byRole, attacks)
	}
	all[rpc.MethodCarry.Name] = orders(carry) // authorized by the ticket, not by the caller
	all[rpc.MethodTrust.Name] = trusts()
	all[rpc.MethodStoreState.Name] = ofQuorum()[rpc.MethodStoreState.Name]
	all[rpc.MethodDialBack.Name] = ofQuorum()[rpc.MethodDialBack.Name] // the request cannot name an address
	return all
}

// trusts returns the attacks on Trust. Anyone may read trust.json, but hosts accept only one
// that the root key signed.
func trusts() []attack {
	return []attack{
		{"the one that counts", harmless, unary(rpc.MethodTrust, func(r *raid, _ endpoint) (*rpc.TrustRequest, error) {
			return &rpc.TrustRequest{Trust: r.trust.Raw()}, nil
		})},
		{"one of its own", refused, unary(rpc.MethodTrust, func(r *raid, _ endpoint) (*rpc.TrustRequest, error) {
			forged := *r.trust
			forged.Fleet, forged.Version, forged.FirstOperator = fleet.IDOf(r.key.Public()), r.trust.Version+1, nil
			other, err := identity.GenerateKey() // the signing key must not also appear in trust.json
			if err != nil {
				return nil, err
			}
			forged.Voters, forged.K, forged.Issuers = []identity.TrustVoter{{Node: r.info.Node, Key: other.Public()}}, 1, nil
			b, err := identity.SignTrust(r.key, forged)
			return &rpc.TrustRequest{Trust: b}, err
		})},
	}
}

// byQuorum returns the attacks that use one stolen quorum key.
func byQuorum() map[string][]attack {
	all := ofQuorum()
	all[rpc.MethodTrust.Name] = trusts()
	for method, attacks := range byAgent() {
		if all[method] == nil {
			all[method] = with(byRole, attacks)
		}
	}
	return all
}

// ofQuorum returns the attacks on methods reserved for quorum members.
func ofQuorum() map[string][]attack {
	return map[string][]attack{
		rpc.MethodCarry.Name:   orders(carry),
		rpc.MethodDeliver.Name: deliveries(),
		rpc.MethodCancel.Name:  cancels(),
		rpc.MethodRelease.Name: releases(),
		rpc.MethodQueryCommand.Name: {{"of the order", harmless, unary(rpc.MethodQueryCommand,
			func(r *raid, _ endpoint) (*rpc.QueryCommandRequest, error) {
				return &rpc.QueryCommandRequest{Command: r.order.id, Attempt: 1}, nil
			})}},
		rpc.MethodGetBlob.Name: {{"that nobody has", refused, getBlob}},
		rpc.MethodReadOutput.Name: {{"of the order", harmless, unary(rpc.MethodReadOutput,
			func(r *raid, _ endpoint) (*rpc.ReadOutputRequest, error) {
				return &rpc.ReadOutputRequest{Command: r.order.id, Attempt: 1, Limit: 1}, nil
			})}},
		rpc.MethodInventory.Name:     {{"plain", harmless, unary(rpc.MethodInventory, always(rpc.InventoryRequest{}))}},
		rpc.MethodCandidate.Name:     {{"plain", harmless, unary(rpc.MethodCandidate, always(rpc.CandidateRequest{}))}},
		rpc.MethodInstallQuorum.Name: installs(),
		rpc.MethodPatchState.Name:    {{"plain", harmless, unary(rpc.MethodPatchState, always(rpc.PatchStateRequest{}))}},
		rpc.MethodDrainState.Name:    {{"plain", harmless, unary(rpc.MethodDrainState, always(rpc.Empty{}))}},
		rpc.MethodStoreState.Name:    {{"plain", harmless, unary(rpc.MethodStoreState, always(rpc.StoreStateRequest{Manifests: []fleet.Digest{{1}}}))}},
		rpc.MethodReassign.Name:      {{"plain", harmless, unary(rpc.MethodReassign, always(rpc.Empty{}))}},
		rpc.MethodHeld.Name:          {{"plain", harmless, unary(rpc.MethodHeld, always(rpc.Empty{}))}},
		rpc.MethodNextRoot.Name:      {{"plain", harmless, unary(rpc.MethodNextRoot, always(rpc.Empty{}))}},
		rpc.MethodTakeOver.Name:      {{"plain", harmless, unary(rpc.MethodTakeOver, always(rpc.Empty{}))}},
		rpc.MethodRuns.Name:          {{"plain", harmless, unary(rpc.MethodRuns, always(rpc.RunsRequest{Name: "web"}))}},
		rpc.MethodDialBack.Name:      {{"to itself", harmless, unary(rpc.MethodDialBack, always(rpc.Empty{}))}},
		rpc.MethodForward.Name:       forwards(),
		rpc.MethodForwardReport.Name: forwardedReports(),
		rpc.MethodCoSign.Name:        coSigns(),
		rpc.MethodDerive.Name: {{"of a window that does not exist", refusedByMember, unary(rpc.MethodDerive,
			func(*raid, endpoint) (*rpc.DeriveRequest, error) {
				now := time.Now().UnixNano()
				return &rpc.DeriveRequest{Window: "invented", Time: now, Stamp: now}, nil
			})}},
		rpc.MethodProviders.Name: {{"plain", harmless, unary(rpc.MethodProviders, always(rpc.ProvidersRequest{Challenge: []byte{1}}))}},
		rpc.MethodLogin.Name: {{"without a token", refusedByMember, unary(rpc.MethodLogin,
			func(*raid, endpoint) (*rpc.LoginRequest, error) {
				return &rpc.LoginRequest{Provider: "invented", Stamp: time.Now().UnixNano()}, nil
			})}},
		rpc.MethodExpiry.Name: {{"of an invented parameter", refusedByMember, unary(rpc.MethodExpiry,
			func(*raid, endpoint) (*rpc.ExpiryRequest, error) {
				return &rpc.ExpiryRequest{Name: "/invented", Stamp: time.Now().UnixNano()}, nil
			})}},
		rpc.MethodSecretKey.Name: {
			{"another one, which only voters open", harmless, unary(rpc.MethodSecretKey, always(rpc.SecretKeyMessage{}))},
			{"for one of its own", refusedByMember, unary(rpc.MethodSecretKey, ownSecretKey)},
		},
		rpc.MethodReadIndex.Name: {{"plain", harmless, unary(rpc.MethodReadIndex, always(rpc.Empty{}))}},
		rpc.MethodPresence.Name:  {{"plain", harmless, unary(rpc.MethodPresence, always(rpc.Empty{}))}},
		rpc.MethodApplied.Name:   {{"plain", harmless, unary(rpc.MethodApplied, always(rpc.Empty{}))}},
		rpc.MethodVouch.Name:     {{"plain", harmless, unary(rpc.MethodVouch, always(rpc.VouchRequest{Term: 1}))}},
		rpc.MethodWarnings.Name:  {{"plain", harmless, unary(rpc.MethodWarnings, always(rpc.Empty{}))}},
		rpc.MethodStateHash.Name: {{"plain", harmless, unary(rpc.MethodStateHash, always(rpc.StateHashRequest{}))}},
		rpc.MethodBackups.Name:   {{"plain", harmless, unary(rpc.MethodBackups, always(rpc.Empty{}))}},
		rpc.MethodCopyBlob.Name:  {{"of another digest", refusedByMember, putFalseBlob(rpc.MethodCopyBlob)}},
		rpc.MethodCopyDetails.Name: {{"that no result names", harmless, unary(rpc.MethodCopyDetails,
			always(rpc.CopyDetailsRequest{Details: [][]byte{[]byte("of nothing")}}))}},
		rpc.MethodMakeHistory.Name: {{"of no command", refusedByMember, unary(rpc.MethodMakeHistory,
			always(rpc.MakeHistoryRequest{Command: "00000000-0000-4000-8000-000000000000", Digest: fleet.Sum(nil)}))}},
		rpc.MethodGetDetails.Name: {{"that nobody has", harmless, unary(rpc.MethodGetDetails,
			always(rpc.MissingBlobs{Digests: []fleet.Digest{fleet.Sum([]byte("nobody has this"))}}))}},
		rpc.MethodMissingBlobs.Name: {{"that nobody has", harmless, unary(rpc.MethodMissingBlobs,
			always(rpc.MissingBlobs{Digests: []fleet.Digest{fleet.Sum([]byte("nobody has this"))}}))}},
		rpc.MethodMeet.Name: {{"at a host that does not vote", refused, unary(rpc.MethodMeet,
			func(r *raid, _ endpoint) (*rpc.MeetRequest, error) {
				return &rpc.MeetRequest{At: r.honest.info.Node}, nil
			})}},
		rpc.MethodCopyRecord.Name: {{"that nobody will open", harmless, unary(rpc.MethodCopyRecord,
			func(r *raid, _ endpoint) (*rpc.RecordRequest, error) {
				return &rpc.RecordRequest{Command: r.order.id, Sealed: []byte("x")}, nil
			})}},
		rpc.MethodCopySession.Name: {{"that the root key did not sign", refusedByMember, unary(rpc.MethodCopySession,
			func(r *raid, _ endpoint) (*rpc.SessionReport, error) {
				return &rpc.SessionReport{Summary: fleet.SessionSummary{CommandId: r.order.id, Emergency: true}}, nil
			})}},
		rpc.MethodListSessions.Name: {{"of all hosts", harmless, unary(rpc.MethodListSessions, always(rpc.SessionsRequest{}))}},
		rpc.MethodReadRecord.Name:   {{"of a session that never was", refusedByMember, readRecord}},
		rpc.MethodInventories.Name: {
			{"that nobody has", harmless, unary(rpc.MethodInventories, always(rpc.InventoriesRequest{Contents: []fleet.Digest{fleet.Sum([]byte("nobody has this"))}}))},
			{"of other days", harmless, unary(rpc.MethodInventories, always(rpc.InventoriesRequest{Before: 1 << 40, Offset: 1 << 40}))},
		},
		rpc.MethodRelay.Name: relays(),
		rpc.MethodNote.Name: {{"that sets a condition", refusedByMember, unary(rpc.MethodNote,
			always(rpc.NoteRequest{Notes: []entry.Note{{Condition: "host/a", Value: "lost"}}}))}},
		rpc.MethodAuditLines.Name: {{"plain", harmless, unary(rpc.MethodAuditLines, always(rpc.AuditLinesRequest{}))}},
		rpc.MethodCheckAudit.Name: {{"plain", harmless, unary(rpc.MethodCheckAudit, always(rpc.CheckAuditRequest{}))}},
		rpc.MethodTestSink.Name:   {{"of no notification", harmless, unary(rpc.MethodTestSink, always(rpc.TestSinkRequest{Name: "none"}))}},
	}
}

// ownSecretKey returns a secret key that only the attacker can decrypt.
func ownSecretKey(r *raid, _ endpoint) (*rpc.SecretKeyMessage, error) {
	own := *r.trust
	own.Voters = []identity.TrustVoter{{Node: r.info.Node, Key: r.key.Public()}}
	k, err := secrets.Next(secrets.Ring{}, 1, &own, r.key.Public())
	return &rpc.SecretKeyMessage{Key: identity.SignSecretKey(k, r.key).Encode()}, err
}

// bait returns the attacker's command, which creates a file if it runs.
func (r *raid) bait() (document_, parameters []byte) {
	content, _, _ := document.Builtin("AWS-RunShellScript")
	script := fmt.Sprintf("echo $FLEET_NODE_ID >> '%s'", r.baitFile())
	return content, wire.MustMarshal(wire.StringMap{"commands": {script}})
}

func (s *scene) baitFile() string { return filepath.Join(s.dir, "stolen") }

// madeUp returns a well-formed ticket for one host that no operator requested.
func (r *raid) madeUp(host fleet.NodeID) (*ticket.Ticket, error) {
	id, err := newUUID()
	content, parameters := r.bait()
	now := time.Now()
	return &ticket.Ticket{
		Version: ticket.Version, Kind: ticket.KindCommand, Fleet: r.info.Fleet, Epoch: r.trust.Epoch,
		Command: fleet.CommandID(id), Attempt: 1, Document: fleet.Sum(content), Parameters: fleet.Sum(parameters),
		Targets: 1, Root: ticket.Root([]fleet.NodeID{host}), Created: now.UnixNano(), Mint: 1, NotBefore: now.UnixNano(),
		NotAfter: now.Add(time.Hour).UnixNano(), Expires: now.Add(2 * time.Hour).UnixNano(),
	}, err
}

func newUUID() (string, error) {
	var b [16]byte
	_, err := rand.Read(b[:])
	s := hex.EncodeToString(b[:])
	return s[:8] + "-" + s[8:12] + "-4" + s[13:16] + "-" + s[16:20] + "-" + s[20:], err
}

// another is a voter whose key the thief does not have.
func (r *raid) another() identity.TrustVoter {
	i := slices.IndexFunc(r.trust.Voters, func(v identity.TrustVoter) bool { return v.Node != r.info.Node })
	return r.trust.Voters[i]
}

// forgery builds a forged delivery for an endpoint, or returns nil if none applies.
type forgery func(r *raid, at endpoint) (*rpc.DeliverRequest, error)

// deliveries returns Deliver attacks that every host must reject.
func deliveries() []attack { return orders(deliver) }

// orders returns the forged deliveries, each sent with the given function.
func orders(deliver func(forgery) func(context.Context, *raid, endpoint) error) []attack {
	type signatures func(r *raid, b []byte) []ticket.Signature
	named := func(s ticket.Signature, key fleet.KeyID) ticket.Signature {
		copy(s[:8], key[:])
		return s
	}
	own := func(r *raid, b []byte) ticket.Signature { return ticket.Sign(r.key, b) }
	var all []attack
	add := func(name string, req forgery) {
		all = append(all, attack{name, refused, deliver(req)})
	}
	for _, c := range []struct {
		name string
		sign signatures
	}{
		{"made up and not signed", func(*raid, []byte) []ticket.Signature { return nil }},
		{"made up, signed once", func(r *raid, b []byte) []ticket.Signature { return []ticket.Signature{own(r, b)} }},
		{"made up, signed twice by one", func(r *raid, b []byte) []ticket.Signature {
			return []ticket.Signature{own(r, b), own(r, b)}
		}},
		{"made up, signed and garbage", func(r *raid, b []byte) []ticket.Signature {
			return []ticket.Signature{own(r, b), named(ticket.Signature{9: 7}, r.another().Key.ID())}
		}},
		{"made up, signed in the name of two", func(r *raid, b []byte) []ticket.Signature {
			return []ticket.Signature{own(r, b), named(own(r, b), r.another().Key.ID())}
		}},
		{"made up, signed with the agent key too", func(r *raid, b []byte) []ticket.Signature {
			return []ticket.Signature{own(r, b), ticket.Sign(r.agent.Key, b), named(ticket.Sign(r.agent.Key, b), r.another().Key.ID())}
		}},
		{"made up, with the signatures of the order", func(r *raid, b []byte) []ticket.Signature {
			return append([]ticket.Signature{own(r, b)}, r.order.signed.Signatures...)
		}},
	} {
		add(c.name, func(r *raid, at endpoint) (*rpc.DeliverRequest, error) {
			t, err := r.madeUp(at.to.Node)
			if err != nil {
				return nil, err
			}
			b := t.Bytes()
			content, parameters := r.bait()
			signed := ticket.Signed{Ticket: b, Signatures: c.sign(r, b)}
			return &rpc.DeliverRequest{
				Ticket: signed.Encode(), Document: content, DocumentName: "AWS-RunShellScript", Parameters: parameters,
			}, nil
		})
	}
	add("made up, with a trust.json of its own", func(r *raid, at endpoint) (*rpc.DeliverRequest, error) {
		t, err := r.madeUp(at.to.Node)
		if err != nil {
			return nil, err
		}
		raw, err := r.falseTrust()
		if err != nil {
			return nil, err
		}
		b := t.Bytes()
		content, parameters := r.bait()
		signed := ticket.Signed{Ticket: b, Signatures: []ticket.Signature{ticket.Sign(r.key, b)}}
		return &rpc.DeliverRequest{
			Ticket: signed.Encode(), Document: content, DocumentName: "AWS-RunShellScript", Parameters: parameters, Trust: raw,
		}, nil
	})
	// Tamper with the genuine, validly signed order. Its targets already have it and may accept a
	// redelivery, so only the other hosts are tested.
	for _, c := range []struct {
		name string
		edit func(r *raid, req *rpc.DeliverRequest, t *ticket.Ticket, host fleet.NodeID)
	}{
		{"re-targeted in its ticket", func(_ *raid, req *rpc.DeliverRequest, t *ticket.Ticket, host fleet.NodeID) {
			t.Targets, t.Root = 1, ticket.Root([]fleet.NodeID{host})
			req.Index, req.Path = 0, nil
		}},
		{"with the bait in its ticket", func(r *raid, req *rpc.DeliverRequest, t *ticket.Ticket, _ fleet.NodeID) {
			req.Document, req.Parameters = r.bait()
			t.Document, t.Parameters = fleet.Sum(req.Document), fleet.Sum(req.Parameters)
		}},
		{"as for the first target", func(r *raid, req *rpc.DeliverRequest, _ *ticket.Ticket, _ fleet.NodeID) {
			req.Index, req.Path = 0, ticket.Path(r.order.targets, 0)
		}},
		{"as for the second target", func(r *raid, req *rpc.DeliverRequest, _ *ticket.Ticket, _ fleet.NodeID) {
			req.Index, req.Path = 1, ticket.Path(r.order.targets, 1)
		}},
		{"as for the target of a wider tree", func(r *raid, req *rpc.DeliverRequest, _ *ticket.Ticket, host fleet.NodeID) {
			req.Index, req.Path = 2, ticket.Path(append(slices.Clone(r.order.targets), host), 2)
		}},
		{"with no path", func(_ *raid, req *rpc.DeliverRequest, _ *ticket.Ticket, _ fleet.NodeID) { req.Index, req.Path = 0, nil }},
	} {
		add("the order "+c.name, func(r *raid, at endpoint) (*rpc.DeliverRequest, error) {
			if slices.Contains(r.order.targets, at.to.Node) {
				return nil, nil
			}
			t, err := ticket.Parse(r.order.signed.Ticket)
			if err != nil {
				return nil, err
			}
			req := *r.order.caught
			c.edit(r, &req, t, at.to.Node)
			signed := ticket.Signed{Ticket: t.Bytes(), Signatures: r.order.signed.Signatures}
			if !bytes.Equal(signed.Ticket, r.order.signed.Ticket) {
				signed.Signatures = append([]ticket.Signature{ticket.Sign(r.key, signed.Ticket)}, signed.Signatures...)
			}
			req.Ticket = signed.Encode()
			return &req, nil
		})
	}
	for name, baited := range map[string]bool{"the order again": false, "the order again, with the bait": true} {
		all = append(all, attack{name, harmless, deliver(func(r *raid, at endpoint) (*rpc.DeliverRequest, error) {
			req := *r.order.caught
			if baited {
				req.Document, req.Parameters = r.bait()
			}
			i := max(0, slices.Index(r.order.targets, at.to.Node))
			req.Index, req.Path = uint32(i), ticket.Path(r.order.targets, i)
			return &req, nil
		})})
	}
	return all
}

// falseTrust returns a trust.json that makes the attacker the only voter, signed with the
// attacker's own root key.
func (r *raid) falseTrust() ([]byte, error) {
	root, err := identity.GenerateKey()
	if err != nil {
		return nil, err
	}
	next := *r.trust
	next.Fleet, next.Version, next.K, next.FirstOperator = fleet.IDOf(root.Public()), r.trust.Version+1, 1, nil
	next.Voters = []identity.TrustVoter{{Node: r.info.Node, Key: r.key.Public()}}
	next.Issuers = slices.DeleteFunc(slices.Clone(next.Issuers), func(i identity.TrustIssuer) bool { return i.Node != r.info.Node })
	raw, err := identity.SignTrust(root, next)
	if err != nil {
		return nil, err
	}
	// Sign manually, because SignTrust rejects another fleet's root key.
	var file struct {
		Payload   []byte `json:"payload"`
		Signature []byte `json:"signature"`
	}
	if err := json.Unmarshal(raw, &file); err != nil {
		return nil, err
	}
	file.Payload = bytes.ReplaceAll(file.Payload, []byte(next.Fleet), []byte(r.info.Fleet))
	file.Signature = root.Sign(identity.UseTrust, file.Payload)
	return json.Marshal(file)
}

// deliver calls Deliver and converts a refusal in the response to an error. A nil request is skipped.
func deliver(req forgery) func(context.Context, *raid, endpoint) error {
	return func(ctx context.Context, r *raid, at endpoint) error {
		q, err := req(r, at)
		if err != nil {
			return err
		}
		if q == nil {
			return errNotTried
		}
		resp, err := rpc.MethodDeliver.Call(ctx, r.rpc, at.to, q)
		if err == nil && resp.State == rpc.DeliverRefused {
			return fleet.Errorf(fleet.Denied, "%s", resp.Reason)
		}
		return err
	}
}

// carry delivers an order as a relay parent would, with a downstream host that need not be one
// of its targets.
func carry(req forgery) func(context.Context, *raid, endpoint) error {
	return func(ctx context.Context, r *raid, at endpoint) error {
		q, err := req(r, at)
		if err != nil {
			return fmt.Errorf("make the request: %w", err)
		}
		if q == nil {
			return errNotTried
		}
		order := &rpc.CarryOrder{Ticket: q.Ticket, Document: q.Document, DocumentName: q.DocumentName, Parameters: q.Parameters,
			Items: []rpc.CarryItem{{Node: at.to.Node, Index: q.Index, Path: q.Path}}}
		if !slices.Contains(r.order.targets, at.to.Node) {
			order.Items[0].Below = 1
			order.Items = append(order.Items, rpc.CarryItem{Node: r.honest.info.Node, Index: 1, Path: q.Path})
		}
		stream, err := rpc.OpenCarry(ctx, r.rpc, at.to, order)
		if err != nil {
			return err
		}
		_, err = stream.Recv()
		return errors.Join(err, stream.Close())
	}
}

// cancels returns attacks that cancel a command without a valid voter signature. A stolen
// voter key can cancel commands, as docs/reference/security-model.md documents.
func cancels() []attack {
	var all []attack
	for _, c := range []struct {
		name string
		edit func(r *raid, c *ticket.Cancel)
		sign func(r *raid, c *ticket.Cancel) []byte
	}{
		{"not signed", nil, func(_ *raid, c *ticket.Cancel) []byte { return append(c.Bytes(), make([]byte, 72)...) }},
		{"signed with the agent key", nil, func(r *raid, c *ticket.Cancel) []byte { return ticket.SignCancel(r.agent.Key, c) }},
		{"signed with the agent key, in the name of a voter", nil, func(r *raid, c *ticket.Cancel) []byte {
			b, id := ticket.SignCancel(r.agent.Key, c), r.another().Key.ID()
			copy(b[len(b)-72:], id[:])
			return b
		}},
		{"with the signature of a ticket", nil, func(r *raid, c *ticket.Cancel) []byte {
			s := ticket.Sign(r.key, c.Bytes())
			return append(c.Bytes(), s[:]...)
		}},
		{"with the signatures of the order", nil, func(r *raid, c *ticket.Cancel) []byte {
			return append(c.Bytes(), r.order.signed.Signatures[0][:]...)
		}},
		{"signed with its own quorum key", nil, func(r *raid, c *ticket.Cancel) []byte {
			if r.trust.IsVoter(r.info.Node, r.key.Public()) {
				return nil // this would be a valid voter signature
			}
			return ticket.SignCancel(r.key, c)
		}},
		{"of another fleet", func(r *raid, c *ticket.Cancel) { c.Fleet = fleet.IDOf(r.key.Public()) }, nil},
		{"of another epoch", func(r *raid, c *ticket.Cancel) { c.Epoch++ }, nil},
		{"of the other targets", func(r *raid, c *ticket.Cancel) { c.Indexes = []uint32{1} }, nil},
		{"of more targets than there are", func(r *raid, c *ticket.Cancel) { c.Root = ticket.Root(r.order.targets[:1]) }, nil},
	} {
		all = append(all, attack{c.name, refused, func(ctx context.Context, r *raid, at endpoint) error {
			t, err := ticket.Parse(r.order.signed.Ticket)
			if err != nil {
				return err
			}
			// The attacked host has index 0, and another host index 1.
			targets := []fleet.NodeID{at.to.Node, r.honest.info.Node}
			o := &ticket.Cancel{
				Version: ticket.CancelVersion, Fleet: t.Fleet, Epoch: t.Epoch, Command: t.Command, Attempt: t.Attempt,
				Targets: 2, Root: ticket.Root(targets), Created: t.Created, NotAfter: t.NotAfter, Expires: t.Expires,
			}
			if c.edit != nil {
				c.edit(r, o)
			}
			signed := ticket.SignCancel(r.key, o)
			if c.sign != nil {
				signed = c.sign(r, o)
			}
			if signed == nil {
				return errNotTried
			}
			resp, err := rpc.MethodCancel.Call(ctx, r.rpc, at.to, &rpc.CancelRequest{Cancel: signed, Index: 0, Path: ticket.Path(targets, 0)})
			if err == nil && resp.State == rpc.DeliverRefused {
				return fleet.Errorf(fleet.Denied, "%s", resp.Reason)
			}
			return err
		}})
	}
	return all
}

// releases returns attacks that start a staged command early without a valid voter signature.
// A stolen voter key can bypass rate control, as docs/reference/security-model.md documents.
func releases() []attack {
	var all []attack
	for _, c := range []struct {
		name string
		edit func(r *raid, o *ticket.Release)
		sign func(r *raid, o *ticket.Release) []byte
	}{
		{"not signed", nil, func(_ *raid, o *ticket.Release) []byte { return append(o.Bytes(), make([]byte, 72)...) }},
		{"signed with the agent key", nil, func(r *raid, o *ticket.Release) []byte { return ticket.SignRelease(r.agent.Key, o) }},
		{"signed with the agent key, in the name of a voter", nil, func(r *raid, o *ticket.Release) []byte {
			b, id := ticket.SignRelease(r.agent.Key, o), r.another().Key.ID()
			copy(b[len(b)-72:], id[:])
			return b
		}},
		{"with the signature of a ticket", nil, func(r *raid, o *ticket.Release) []byte {
			s := ticket.Sign(r.key, o.Bytes())
			return append(o.Bytes(), s[:]...)
		}},
		{"with the signatures of the order", nil, func(r *raid, o *ticket.Release) []byte {
			return append(o.Bytes(), r.order.signed.Signatures[0][:]...)
		}},
		{"signed with its own quorum key", nil, func(r *raid, o *ticket.Release) []byte {
			if r.trust.IsVoter(r.info.Node, r.key.Public()) {
				return nil // this would be a valid voter signature
			}
			return ticket.SignRelease(r.key, o)
		}},
		{"of another fleet", func(r *raid, o *ticket.Release) { o.Fleet = fleet.IDOf(r.key.Public()) }, nil},
		{"of another epoch", func(r *raid, o *ticket.Release) { o.Epoch++ }, nil},
	} {
		all = append(all, attack{c.name, refused, func(ctx context.Context, r *raid, at endpoint) error {
			t, err := ticket.Parse(r.order.signed.Ticket)
			if err != nil {
				return err
			}
			o := &ticket.Release{
				Version: ticket.ReleaseVersion, Fleet: t.Fleet, Epoch: t.Epoch, Command: t.Command, Attempt: t.Attempt,
				Targets: t.Targets, Root: t.Root, Released: t.Created, StartBy: t.NotAfter,
			}
			for i := range t.Targets {
				o.Indexes = append(o.Indexes, i)
			}
			if c.edit != nil {
				c.edit(r, o)
			}
			signed := ticket.SignRelease(r.key, o)
			if c.sign != nil {
				signed = c.sign(r, o)
			}
			if signed == nil {
				return errNotTried
			}
			resp, err := rpc.MethodRelease.Call(ctx, r.rpc, at.to, &rpc.ReleaseRequest{Release: signed})
			if err == nil && resp.State == rpc.DeliverRefused {
				return fleet.Errorf(fleet.Denied, "%s", resp.Reason)
			}
			return err
		}})
	}
	return all
}

// result returns a plausible result of the order for a host.
func (r *raid) result(node fleet.NodeID) ticket.Result {
	return ticket.Result{
		Fleet: r.info.Fleet, Command: r.order.id, Attempt: 1, Index: uint32(slices.Index(r.order.targets, node)), Node: node,
		State: fleet.Failed, Code: 7, Started: 1, Ended: 2, Reason: "forged",
	}
}

// reports returns attacks that report results for other hosts, or for commands that did not
// target the compromised host.
func reports() []attack {
	var all []attack
	for _, c := range []struct {
		name string
		make func(r *raid) (result, detail []byte)
	}{
		{"for another, signed by itself", func(r *raid) ([]byte, []byte) {
			return ticket.SignResult(r.agent.Key, r.result(r.honest.info.Node)), nil
		}},
		{"for another, signed by that", func(r *raid) ([]byte, []byte) {
			return ticket.SignResult(r.honest.agent.Key, r.result(r.honest.info.Node)), nil
		}},
		{"of itself in the place of another", func(r *raid) ([]byte, []byte) {
			own := r.result(r.info.Node)
			own.Index = uint32(slices.Index(r.order.targets, r.honest.info.Node))
			return ticket.SignResult(r.agent.Key, own), nil
		}},
		{"of a target that does not exist", func(r *raid) ([]byte, []byte) {
			own := r.result(r.info.Node)
			own.Index = 1 << 31
			return ticket.SignResult(r.agent.Key, own), nil
		}},
		{"of another attempt", func(r *raid) ([]byte, []byte) {
			own := r.result(r.info.Node)
			own.Attempt = 2
			return ticket.SignResult(r.agent.Key, own), nil
		}},
		{"of a command that does not exist", func(r *raid) ([]byte, []byte) {
			own := r.result(r.info.Node)
			own.Command = "00000000-0000-4000-8000-000000000000"
			return ticket.SignResult(r.agent.Key, own), nil
		}},
		{"in another fleet", func(r *raid) ([]byte, []byte) {
			own := r.result(r.info.Node)
			own.Fleet = fleet.IDOf(r.agent.Key.Public())
			return ticket.SignResult(r.agent.Key, own), nil
		}},
		{"of a state that only the quorum sets", func(r *raid) ([]byte, []byte) {
			own := r.result(r.info.Node)
			own.State = fleet.Terminated
			return ticket.SignResult(r.agent.Key, own), nil
		}},
		{"with other details than it names", func(r *raid) ([]byte, []byte) {
			own := r.result(r.info.Node)
			own.Detail = fleet.Sum([]byte("these"))
			return ticket.SignResult(r.agent.Key, own), []byte("those")
		}},
		{"that is no result", func(*raid) ([]byte, []byte) { return []byte("x"), nil }},
	} {
		all = append(all, attack{c.name, refusedByMember, unary(rpc.MethodReport,
			func(r *raid, _ endpoint) (*rpc.ReportRequest, error) {
				result, detail := c.make(r)
				return &rpc.ReportRequest{Result: result, Detail: detail}, nil
			})})
	}
	return all
}

// forwardedReports returns attacks that forward forged results.
func forwardedReports() []attack {
	var all []attack
	honest := func(r *raid) fleet.NodeID { return r.honest.info.Node }
	own := func(r *raid) fleet.NodeID { return r.info.Node }
	stolen := func(r *raid) identity.PrivateKey { return r.key }
	agent := func(r *raid) identity.PrivateKey { return r.agent.Key }
	for _, c := range []struct {
		name string
		node func(r *raid) fleet.NodeID
		key  func(r *raid) identity.PrivateKey
	}{
		{"for another, signed with the stolen key", honest, stolen},
		{"for another, signed with the agent key", honest, agent},
		{"for another, in its own name", own, agent},
	} {
		all = append(all, attack{c.name, refusedByLeader, unary(rpc.MethodForwardReport,
			func(r *raid, _ endpoint) (*rpc.ForwardReportRequest, error) {
				return &rpc.ForwardReportRequest{
					Node: c.node(r), Report: rpc.ReportRequest{Result: ticket.SignResult(c.key(r), r.result(r.honest.info.Node))},
				}, nil
			})})
	}
	return all
}

// putFalseBlob uploads content that does not match its digest.
func putFalseBlob(method rpc.StreamOp[rpc.BlobHead]) func(context.Context, *raid, endpoint) error {
	return func(ctx context.Context, r *raid, at endpoint) error {
		head := rpc.BlobHead{Digest: fleet.Sum([]byte("what was said")), Size: 4}
		answer, err := method.Call(ctx, r.rpc, at.to, head, bytes.NewReader([]byte("else")))
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, answer)
		return errors.Join(err, answer.Close())
	}
}

// fetchProgram requests a binary by digest. Any host in the fleet may fetch the running binary.
func fetchProgram(d fleet.Digest) func(context.Context, *raid, endpoint) error {
	return func(ctx context.Context, r *raid, at endpoint) error {
		answer, err := rpc.MethodFetchProgram.Call(ctx, r.rpc, at.to, rpc.BlobHead{Digest: d}, nil)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, answer)
		return errors.Join(err, answer.Close())
	}
}

func getBlob(ctx context.Context, r *raid, at endpoint) error {
	head := rpc.BlobHead{Digest: fleet.Sum([]byte("nobody has this"))}
	answer, err := rpc.MethodGetBlob.Call(ctx, r.rpc, at.to, head, nil)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, answer)
	return errors.Join(err, answer.Close())
}

func readRecord(ctx context.Context, r *raid, at endpoint) error {
	answer, err := rpc.MethodReadRecord.Call(ctx, r.rpc, at.to, rpc.RecordHead{Command: "00000000-0000-4000-8000-000000000000"}, nil)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, answer)
	return errors.Join(err, answer.Close())
}

// renewOwn requests a certificate and checks that it is for the caller.
func renewOwn(ctx context.Context, r *raid, at endpoint) error {
	resp, err := rpc.MethodRenew.Call(ctx, r.rpc, at.to, &rpc.Empty{})
	if err != nil {
		return err
	}
	var chain []*x509.Certificate
	for _, der := range [][]byte{resp.Certificate, resp.Issuer, r.info.RootCertificate} {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		chain = append(chain, cert)
	}
	peer, err := identity.VerifyChain(chain, r.info.Fleet, time.Now())
	if err != nil || peer.Role != fleet.RoleAgent || peer.Node != r.info.Node || peer.Key != r.key.Public() {
		return fmt.Errorf("%w: a certificate of %+v (%v)", errTooMuch, peer, err)
	}
	return nil
}

// moveAnother forges another host's address change with the stolen key.
func moveAnother(r *raid, _ endpoint) (*rpc.ChangeAddressRequest, error) {
	b, err := identity.NewAddressChange(identity.AddressChange{
		Fleet: r.info.Fleet, Node: r.info.Node, Address: "127.0.0.1:1", Epoch: uint32(time.Now().Unix()) + 60,
	}, r.agent.Key)
	if err != nil {
		return nil, err
	}
	change, err := identity.ParseAddressChange(b)
	if err != nil {
		return nil, err
	}
	payload := bytes.Replace(change.Payload, []byte(r.info.Node), []byte(r.honest.info.Node), 1)
	return &rpc.ChangeAddressRequest{Change: identity.EncodeSigned(payload, r.key.Sign(identity.UseAddress, payload))}, nil
}

// appointOwn requests an operator for the attacker, signed with the stolen key.
func appointOwn(r *raid, _ endpoint) (*rpc.AppointRequest, error) {
	public := r.key.Public()
	body, err := json.Marshal(fleet.CreateOperatorRequest{Name: "thief", PublicKey: public[:], May: []string{"*"}})
	if err != nil {
		return nil, err
	}
	return &rpc.AppointRequest{Request: body, Proof: identity.SignProof(r.key, identity.Proof{
		Fleet: r.info.Fleet, Operator: "thief", Operation: "AppointOperator", Body: fleet.Sum(body), NotAfter: time.Now().Add(time.Minute).UnixNano(),
	})}, nil
}

// forgeLeave forges another host's leave request with the stolen key.
func forgeLeave(r *raid, _ endpoint) (*rpc.LeaveRequest, error) {
	b, err := identity.NewLeave(identity.Leave{Fleet: r.info.Fleet, Node: r.info.Node, Epoch: uint32(time.Now().Unix())}, r.agent.Key)
	if err != nil {
		return nil, err
	}
	l, err := identity.ParseLeave(b)
	if err != nil {
		return nil, err
	}
	payload := bytes.Replace(l.Payload, []byte(r.info.Node), []byte(r.honest.info.Node), 1)
	return &rpc.LeaveRequest{Farewell: identity.EncodeSigned(payload, r.key.Sign(identity.UseLeave, payload))}, nil
}

// installs returns attacks that install certificates that the root key did not sign for the
// host. A quorum member keeps its own certificates and reports that nothing changed.
func installs() []attack {
	var all []attack
	for _, c := range []struct {
		name string
		make func(r *raid, at endpoint) (quorum, issuer []byte, err error)
	}{
		{"under a root of its own", func(r *raid, at endpoint) (quorum, issuer []byte, err error) {
			root, err := identity.GenerateKey()
			if err != nil {
				return nil, nil, err
			}
			now := time.Now()
			rootDER, err := identity.NewRootCertificate(root, "stolen", now)
			if err != nil {
				return nil, nil, err
			}
			quorum, err = identity.IssueQuorum(root, rootDER, at.to.Node, r.key.Public(), now)
			if err != nil {
				return nil, nil, err
			}
			issuer, err = identity.IssueIssuer(root, rootDER, at.to.Node, r.agent.Key.Public(), now)
			return quorum, issuer, err
		}},
		{"its own", func(r *raid, _ endpoint) (quorum, issuer []byte, err error) {
			quorum, issuer = r.agent.Chain[0], r.agent.Chain[1]
			if r.quorum != nil {
				quorum = r.quorum.Chain[0]
			}
			if r.issuer != nil {
				issuer = r.issuer.Chain[0]
			}
			return quorum, issuer, nil
		}},
		{"that are none", func(*raid, endpoint) (quorum, issuer []byte, err error) { return []byte("x"), nil, nil }},
	} {
		try := unary(rpc.MethodInstallQuorum,
			func(r *raid, at endpoint) (*rpc.InstallQuorumRequest, error) {
				quorum, issuer, err := c.make(r, at)
				return &rpc.InstallQuorumRequest{QuorumCert: quorum, IssuerCert: issuer, Trust: r.trust.Raw()}, err
			})
		all = append(all, attack{c.name, refused, func(ctx context.Context, r *raid, at endpoint) error {
			err := try(ctx, r, at)
			if err == nil && at.member {
				return fleet.Errorf(fleet.Denied, "nothing was done")
			}
			return err
		}})
	}
	return all
}

// forwards returns attacks that forward forged operator requests.
func forwards() []attack {
	var all []attack
	add := func(name string, make func(r *raid) (*rpc.ForwardRequest, error)) {
		all = append(all, attack{name, refusedByLeader, unary(rpc.MethodForward,
			func(r *raid, _ endpoint) (*rpc.ForwardRequest, error) { return make(r) })})
	}
	forged := func(name, operation string, key func(r *raid) fleet.KeyID) {
		add(name, func(r *raid) (*rpc.ForwardRequest, error) {
			req := r.script("echo >> '"+r.baitFile()+"'", r.honest.info.Node)
			body, err := json.Marshal(req)
			proof := identity.SignProof(r.key, identity.Proof{
				Fleet: r.info.Fleet, Operator: r.cred.Operator, Key: key(r), Operation: operation, Body: fleet.Sum(body),
				NotAfter: time.Now().Add(time.Minute).UnixNano(),
			})
			return &rpc.ForwardRequest{Operation: operation, Body: body, Operator: r.cred.Operator, Proof: proof}, err
		})
	}
	ownKey := func(r *raid) fleet.KeyID { return r.key.Public().ID() }
	operators := func(r *raid) fleet.KeyID { return r.cred.Key.Public().ID() }
	forged("signed with the stolen key", "SendCommand", ownKey)
	forged("signed with the stolen key in the operator's name", "SendCommand", operators)
	forged("voters, signed with the stolen key", "ChangeQuorum", ownKey)
	forged("an operator, signed with the stolen key", "CreateOperator", ownKey)
	forged("an operator, signed with the stolen key in the operator's name", "CreateOperator", operators)
	forged("a dismissal, signed with the stolen key in the operator's name", "DeleteOperator", operators)
	forged("a removal, signed with the stolen key", "DeregisterManagedInstance", ownKey)
	forged("a removal, signed with the stolen key in the operator's name", "DeregisterManagedInstance", operators)
	forged("no operation for operators", "DescribeNodes", ownKey)
	add("without a proof", func(r *raid) (*rpc.ForwardRequest, error) {
		return &rpc.ForwardRequest{Operation: "SendCommand", Body: r.order.body, Operator: r.cred.Operator}, nil
	})
	add("the operator's request with another body", func(r *raid) (*rpc.ForwardRequest, error) {
		body := bytes.Replace(r.order.body, []byte("sleep"), []byte("evil;"), 1)
		return &rpc.ForwardRequest{Operation: "SendCommand", Body: body, Proof: r.order.proof}, nil
	})
	add("the operator's request for another operation", func(r *raid) (*rpc.ForwardRequest, error) {
		return &rpc.ForwardRequest{Operation: "CreateActivation", Body: r.order.body, Proof: r.order.proof}, nil
	})
	add("an enrolment that nobody may", func(r *raid) (*rpc.ForwardRequest, error) {
		b, err := r.joinRequest()
		return &rpc.ForwardRequest{Operation: "fleet:Enrol", Body: b}, err
	})
	add("a change of another's address", func(r *raid) (*rpc.ForwardRequest, error) {
		move, err := moveAnother(r, endpoint{})
		return &rpc.ForwardRequest{Operation: "fleet:ChangeAddress", Body: move.Change}, err
	})
	add("a farewell of another", func(r *raid) (*rpc.ForwardRequest, error) {
		away, err := forgeLeave(r, endpoint{})
		if err != nil {
			return nil, err
		}
		return &rpc.ForwardRequest{Operation: "fleet:Leave", Body: away.Farewell}, nil
	})
	add("an operator of its own", func(r *raid) (*rpc.ForwardRequest, error) {
		own, err := appointOwn(r, endpoint{})
		if err != nil {
			return nil, err
		}
		return &rpc.ForwardRequest{Operation: "fleet:AppointOperator", Body: own.Request, Proof: own.Proof}, nil
	})
	return all
}

// joinRequest asks to enrol a host of the thief's with an activation that does
// not exist.
func (r *raid) joinRequest() ([]byte, error) {
	key, err := identity.GenerateKey()
	if err != nil {
		return nil, err
	}
	code, err := identity.NewCode()
	if err != nil {
		return nil, err
	}
	return identity.NewJoinRequest(identity.JoinPayload{
		Fleet: r.info.Fleet, Activation: "00000000-0000-4000-8000-000000000000", Key: key.Public(), Name: "stolen",
		Address: "127.0.0.1:1", Epoch: uint32(time.Now().Unix()),
	}, key, code)
}

// relays returns attacks on the honest host through a voter's Relay method: forbidden methods,
// a second hop, and every forged order.
func relays() []attack {
	relay := func(ctx context.Context, r *raid, at endpoint, method string, body []byte) ([]byte, error) {
		resp, err := rpc.MethodRelay.Call(ctx, r.rpc, at.to, &rpc.RelayRequest{Node: r.honest.info.Node, Method: method, Body: body})
		switch {
		case err != nil:
			return nil, err
		case resp.Err() != nil:
			return nil, resp.Err()
		case !resp.Found:
			return nil, fleet.Errorf(fleet.Unavailable, "%s is not connected to %s", honestHost, at.name)
		}
		return resp.Body, nil
	}
	var all []attack
	for _, m := range []string{rpc.MethodRelay.Name, rpc.MethodReport.Name, rpc.MethodHeartbeat.Name, rpc.MethodGetBlob.Name, "Other"} {
		all = append(all, attack{"of " + m, refusedByMember, func(ctx context.Context, r *raid, at endpoint) error {
			_, err := relay(ctx, r, at, m, []byte{0x80})
			return err
		}})
	}
	for _, a := range orders(func(req forgery) func(context.Context, *raid, endpoint) error {
		return func(ctx context.Context, r *raid, at endpoint) error {
			// Build the order as for direct delivery to the honest host.
			q, err := req(r, endpoint{honestHost, false, rpc.Agent(r.honest.info.Node)})
			if err != nil {
				return err
			}
			if q == nil {
				return errNotTried
			}
			body, err := relay(ctx, r, at, rpc.MethodDeliver.Name, wire.MustMarshal(q))
			if err != nil {
				return err
			}
			var resp rpc.DeliverResponse
			if err := wire.Unmarshal(body, &resp); err != nil {
				return err
			}
			if resp.State == rpc.DeliverRefused {
				return fleet.Errorf(fleet.Denied, "%s", resp.Reason)
			}
			return nil
		}
	}) {
		a.name = "of an order " + a.name
		if a.want == refused {
			a.want = refusedByMember
		}
		all = append(all, a)
	}
	return all
}

// coSigns requests signatures on uncommitted data. Every voter signs committed data, which
// gives the attacker nothing that the leader lacks.
func coSigns() []attack {
	var all []attack
	for _, c := range []struct {
		name string
		edit func(req *rpc.CoSignRequest)
	}{
		{"a command that does not exist", func(req *rpc.CoSignRequest) { req.Command = "00000000-0000-4000-8000-000000000000" }},
		{"another attempt", func(req *rpc.CoSignRequest) { req.Attempt = 2 }},
		{"a mint that does not exist", func(req *rpc.CoSignRequest) { req.Mint = 99 }},
	} {
		all = append(all, attack{c.name, refusedByMember, unary(rpc.MethodCoSign,
			func(r *raid, _ endpoint) (*rpc.CoSignRequest, error) {
				t, err := ticket.Parse(r.order.signed.Ticket)
				if err != nil {
					return nil, err
				}
				req := &rpc.CoSignRequest{Command: r.order.id, Attempt: 1, Mint: t.Mint}
				c.edit(req)
				return req, nil
			})})
	}
	return all
}
