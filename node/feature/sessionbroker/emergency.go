package sessionbroker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"fleet/node/feature/recordings"
	"fleet/node/feature/session"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
	"fleet/node/system/process"
	"fleet/node/transport"
)

// An ordinary session needs a ticket from the voters, the servers that hold the fleet's state. An
// emergency session is for when they cannot issue one. It is authorized by the fleet's root key
// instead, and depends on no voter, no clock and no free disk space.
//
// The client signs the host's ID, the account and the TLS channel binding. The binding is unique to
// the connection, so a request cannot be replayed, and needs no expiry time. The host replies with
// its SSH key or a refusal, and then serves SSH on the same connection.

const (
	emergencyIdle        = time.Hour
	emergencyMaxDuration = 24 * time.Hour
)

// verifyEmergency reads a request and checks that the root key signed it for this host
// and this connection. rootFor returns the key of the request's root certificate, or an error if
// that key has been replaced. bound is the connection's channel binding.
func verifyEmergency(
	r io.Reader, rootFor func(certificate []byte) (fleet.PublicKey, error), node fleet.NodeID, bound [32]byte,
) (*rpc.SessionReport, error) {
	var req sessionwire.EmergencyRequest
	if err := wire.ReadMessage(r, sessionwire.MaxEmergencyFrame, &req); err != nil {
		return nil, err
	}
	if req.Version != sessionwire.EmergencyVersion {
		return nil, fleet.Errorf(fleet.Invalid, "unsupported request version %d", req.Version)
	}

	root, err := rootFor(req.Root)
	if err != nil {
		return nil, err
	}
	grant := identity.Emergency{Binding: bound, Node: node, Account: req.Account}
	if !grant.Verify(root, req.Signature) {
		return nil, fleet.Errorf(fleet.Denied, "the request is not signed with the root key for this connection")
	}

	report := &rpc.SessionReport{Binding: bound, Signature: req.Signature, Summary: fleet.SessionSummary{
		CommandId: grant.ID(),
		User:      req.Account,
		Operator:  fleet.RootOperator,
		Reason:    strings.ToValidUTF8(req.Reason, "?"),
		Emergency: true,
	}}
	return report, report.Validate()
}

// admitEmergency reads and answers the request. root is the root certificate that the client sent.
func (p *Part) admitEmergency(conn *transport.Conn) (report *rpc.SessionReport, account process.Account, root []byte, err error) {
	bound, bindingErr := sessionwire.Binding(conn.ConnectionState())
	deadlineErr := conn.SetDeadline(time.Now().Add(sessionwire.MatchTimeout))
	readDeadlineErr := conn.SetReadDeadline(time.Now().Add(sessionwire.HelloTimeout))
	if err := errors.Join(bindingErr, deadlineErr, readDeadlineErr); err != nil {
		return nil, account, nil, err
	}

	rootKey := func(certificate []byte) (fleet.PublicKey, error) {
		root = certificate // returned for watchRootKey
		return p.host.RootKey(certificate)
	}
	report, err = verifyEmergency(conn, rootKey, p.host.ID(), [32]byte(bound))
	if err == nil {
		account, err = p.emergencyAccount(report.Summary.User)
	}

	replyErr := p.replyToEmergency(conn, err)
	deadlineErr = conn.SetDeadline(time.Time{})
	return report, account, root, errors.Join(err, replyErr, deadlineErr)
}

// replyToEmergency sends the refusal or, if that is nil, what the client needs to start SSH.
func (p *Part) replyToEmergency(conn *transport.Conn, refusal error) error {
	reply := sessionwire.EmergencyReply{Name: p.host.Name(), HostKey: p.key().PublicKey().Marshal()}
	if refusal != nil {
		reply = sessionwire.EmergencyReply{Refusal: rpc.Printable(refusal.Error())}
	}
	return wire.WriteFrame(conn, wire.MustMarshal(reply))
}

// emergencyAccount returns the account for a verified request, if the host still accepts sessions.
func (p *Part) emergencyAccount(user string) (process.Account, error) {
	if p.host.InFleet().Err() != nil {
		return process.Account{}, fleet.Errorf(fleet.Denied, "this host has left the fleet, or its agent is stopping")
	}
	if user == "root" { // as for commands, "root" means the agent's own account
		return p.host.LookupUser("")
	}
	return p.host.LookupUser(user)
}

// runEmergency serves emergency sessions until ctx is done.
func (p *Part) runEmergency(ctx context.Context) error {
	refusals := transport.NewRefusalLog(p.host.Log("sessions"))
	return Accept(ctx, p.host.Listener(transport.Emergency), func(conn *transport.Conn) {
		defer conn.Close() //nolint:errcheck // the session is over
		report, account, root, err := p.admitEmergency(conn)
		if err != nil {
			refusals.Connection(p.host.Now(), conn.RemoteAddr(), transport.Emergency, err)
			return
		}
		p.serveEmergency(ctx, conn, *report, account, root)
	})
}

// watchRootKey ends a session once the root key that authorized it has been replaced.
func (p *Part) watchRootKey(ctx context.Context, certificate []byte, end context.CancelCauseFunc) {
	for sleep.For(ctx, time.Second) {
		if _, err := p.host.RootKey(certificate); err != nil {
			end(err)
		}
	}
}

// serveEmergency serves a session that admitEmergency has accepted.
func (p *Part) serveEmergency(
	ctx context.Context, conn *transport.Conn, report rpc.SessionReport, account process.Account, root []byte,
) {
	ctx, end := p.sessionContext(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer end(nil) // runs before Wait, and stops the watcher
	watching.Go(func() { p.watchRootKey(ctx, root, end) })
	stop := context.AfterFunc(p.host.InFleet(), func() { end(errStopping) })
	defer stop()

	policy := p.policy.mergedWith(p.host.RecordingPolicies())
	r := p.recordLogin(conn, policy, report)
	c := r.config()
	c.Account = account
	c.Event = r.addEvent
	c.Idle = emergencyIdle
	c.MaxDuration = emergencyMaxDuration

	// An ordinary session is a step of a command, whose runner starts its processes. This one has
	// no command, so it tags the processes and selects their account itself.
	c.Start = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
		spec.Mark = fmt.Sprintf("%s/%s/1", p.host.ID(), c.ID)
		spec.SpareDaemons = true
		if !account.Own {
			spec.User = account.Name
		}
		return p.host.RunProcess(ctx, spec)
	}

	endTranscript := r.transcribe(policy, &c)
	state := p.serveSpooled(ctx, conn, c, policy)
	endTranscript()

	const wasRevoked = false // voters do not check an emergency session
	r.finish(wasRevoked, state)
}

// serveSpooled serves an emergency session, and records it in the host's spool if the policy has
// auditors. It returns the state of the recording. The session continues if recording fails,
// because the operator may be logging in to fix a full disk.
func (p *Part) serveSpooled(ctx context.Context, conn *transport.Conn, c session.Config, policy Policy) recordingState {
	state := recordingState{recorded: fleet.RecordedNo}
	store := func(_ context.Context, n uint32, sealed []byte) error {
		if state.recorded == fleet.RecordedPartial { // an earlier chunk was lost
			return nil
		}
		state = recordingState{recorded: fleet.RecordedYes, chunks: n + 1}
		if err := p.spool().Append(c.ID, n, sealed); err != nil {
			c.Logger.Error("emergency session continues without recording", "session", c.ID, "err", err)
			state = recordingState{recorded: fleet.RecordedPartial}
		}
		return nil
	}

	var w *recordings.Writer
	if len(policy.Auditors) > 0 {
		w = recordings.NewWriter(ctx, policy.Auditors, store)
		c.Record = w
	}
	if err := session.Serve(ctx, conn, c); err != nil {
		c.Logger.Info("emergency session interrupted", "session", c.ID, "err", err)
	}

	if w != nil {
		if err := w.Close(); err != nil {
			c.Logger.Error("cannot record an emergency session", "session", c.ID, "err", err)
			state = recordingState{recorded: fleet.RecordedPartial}
		}
	}
	return state
}
