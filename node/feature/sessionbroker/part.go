package sessionbroker

// This file is the host's side of an ordinary session, which reaches the host in two halves:
//
//   - The voters, the servers that hold the fleet's state, send a command with a signed ticket. Its
//     step names the public key of the client that may log in.
//   - The client opens a connection, and proves that it has that key.
//
// The matcher pairs the two. The step then serves SSH on that connection, and lasts as long as the
// session. Meanwhile, the host sends the recording to the voters, and keeps asking them whether the
// operator still has access.

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/command/runcmd"
	"fleet/node/feature/inventory"
	"fleet/node/feature/recordings"
	"fleet/node/feature/session"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
	"fleet/node/spec/association"
	"fleet/node/system/process"
	"fleet/node/transport"
)

// Host is the host that sessions run on.
type Host interface {
	Listener(p transport.Proto) net.Listener
	Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	Take(conn net.Conn) error
	Voters() []fleet.NodeID
	Name() string
	Key() identity.PrivateKey
	RPC() *rpc.Client
	Log(component string) *slog.Logger
	Now() time.Time
	ID() fleet.NodeID
	RootKey(certificate []byte) (fleet.PublicKey, error)
	File(name string) string
	InFleet() context.Context
	RunProcess(ctx context.Context, spec process.Spec) (process.Exit, error)
	RecordingPolicies() []association.Recording
	ConfirmRecordingPolicies(ctx context.Context) ([]association.Recording, error)
	AddCollector(c inventory.Collector)
}

// Part admits clients and serves their sessions.
type Part struct {
	host Host

	policy Policy

	matcher *matcher
	key     func() ssh.Signer // the SSH host key, which clients receive in the Welcome

	spool func() *recordings.Spool // holds session reports until the voters have them

	lastDrop atomic.Pointer[drop] // the last session whose transcript lost lines, for a warning
}

// NewPart returns the session server for h.
func NewPart(h Host, policy Policy) *Part {
	p := &Part{
		host:    h,
		policy:  policy,
		matcher: newMatcher(),
		key:     sync.OnceValue(func() ssh.Signer { return serverKey(h.Key()) }),
	}

	sendReport := func(ctx context.Context, report *rpc.SessionReport) error {
		_, err := callVoter(ctx, h, rpc.MethodReportSession, report)
		return err
	}
	p.spool = sync.OnceValue(func() *recordings.Spool {
		return recordings.OpenSpool(h.File("session-spool"), sendReport, h.Now, h.Log("sessions"))
	})
	h.AddCollector(collector{p})
	return p
}

// serverKey derives a stable SSH host key from a signature that only this host can make, and
// that it never reveals.
func serverKey(agent identity.PrivateKey) ssh.Signer {
	seed := sha256.Sum256(agent.Sign(identity.UseSession, []byte("key of the SSH server")))
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed[:]))
	if err != nil {
		panic(err) // cannot fail for an Ed25519 key
	}
	return signer
}

// Run accepts session connections until ctx is done.
func (p *Part) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var emergencyErr error
	wg.Go(func() { p.spool().Run(ctx) })
	wg.Go(func() {
		if emergencyErr = p.runEmergency(ctx); emergencyErr != nil {
			cancel()
		}
	})

	err := p.matcher.serve(ctx, p.host.Listener(transport.Session), p.host.Log("sessions"))
	cancel()
	wg.Wait()
	return errors.Join(err, emergencyErr)
}

// Admit waits for the client that holds key to connect, and presents the ticket to it. It
// serves steps other than sessions that need a client connection.
func (p *Part) Admit(ctx context.Context, key fleet.PublicKey, ticket []byte) (net.Conn, error) {
	conn, err := p.matcher.admit(ctx, key, sessionwire.Welcome{Ticket: ticket})
	if err != nil {
		return nil, err
	}
	return conn.Conn, nil
}

// Plugins returns the plugin for the session action.
func (p *Part) Plugins() runcmd.Plugins { return runcmd.Plugins{sessionwire.Action: plugin{p}} }

type plugin struct{ *Part }

// Attended marks sessions as steps that end when the agent stops.
func (plugin) Attended() {}

// Run admits one client, and serves its session until either side ends it.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	o, err := parseOrder(t.Step.Inputs)
	if err != nil {
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
	}

	err = p.serve(ctx, t, o)
	switch {
	case ctx.Err() != nil:
		const noExitCode = -1
		return runcmd.StoppedOutcome(ctx, noExitCode)
	case err != nil:
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
	}
	return runcmd.Outcome{State: fleet.Success}
}

func (p plugin) serve(ctx context.Context, t *runcmd.Task, o order) error {
	policies, err := p.host.ConfirmRecordingPolicies(ctx)
	if err != nil {
		return err
	}
	policy := p.policy.mergedWith(policies)
	if policy.Required && len(policy.Auditors) == 0 {
		return fleet.Errorf(fleet.Denied, "this host requires session recording, but no auditor key is configured").
			WithHint("set sessions.auditors in the host's fleet.yaml, or use: fleet session recording put")
	}

	welcome := sessionwire.Welcome{Ticket: t.Ticket, HostKey: p.key().PublicKey().Marshal(), Framed: true}
	conn, err := p.matcher.admit(ctx, o.Key, welcome)
	if err != nil {
		return err
	}

	ctx, end := p.sessionContext(ctx)
	defer end(nil)
	warnings := make(chan string)
	go p.watchAccess(ctx, t.Command, warnings, end)

	login := p.recordLogin(conn, policy, rpc.SessionReport{Summary: fleet.SessionSummary{
		CommandId: t.Command,
		User:      t.Account.Name,
		Operator:  cmp.Or(string(t.Operator), "(unknown)"),
		Reason:    o.Reason,
	}})

	config := login.config()
	config.Account = t.Account
	config.Start = t.Start
	config.Idle = o.Idle
	config.MaxDuration = o.MaxDuration
	config.Dismissed = t.Dismissed
	config.Warnings = warnings
	config.Tunnels = t.Tunnels
	config.Framed = conn.framed
	config.Event = func(text string) { fmt.Fprint(t.Stdout, p.eventLine(text)) }

	checkRevoked := func() {
		ctx, cancel := context.WithTimeout(ctx, revocationTimeout)
		defer cancel()
		p.checkAccess(ctx, t.Command, end)
	}
	return p.serveRecorded(ctx, &revocableConn{conn, checkRevoked}, config, login, policy, end)
}

// serveRecorded serves a session with the recording and transcript that its policy asks for.
//
// Afterward it closes the recording, closes the transcript and reports the logout, in that order,
// because the report includes the recording's final state. These steps are deferred so that they
// also follow a panic, from which the runner recovers.
func (p *Part) serveRecorded(
	ctx context.Context, conn net.Conn, config session.Config, login *record, policy Policy, end context.CancelCauseFunc,
) (err error) {
	// recorded becomes RecordedYes with the first chunk, and RecordedPartial if the recording fails.
	recorded := fleet.RecordedNo
	defer func() {
		revoked := recordings.IsRevoked(context.Cause(ctx))
		login.finish(revoked, recorded)
		p.flushSummary(ctx, config.ID)
	}()

	endTranscript := login.transcribe(policy, &config)
	defer endTranscript()

	// A recording is encrypted to the auditors' keys, so there is none without auditors.
	if len(policy.Auditors) == 0 {
		return session.Serve(ctx, conn, config)
	}

	recording := recordings.NewWriter(ctx, policy.Auditors, func(ctx context.Context, n uint32, sealed []byte) error {
		recorded = fleet.RecordedYes
		return p.sendChunk(ctx, &rpc.RecordRequest{Command: config.ID, N: n, Sealed: sealed}, end)
	})
	config.Record = recording
	defer func() {
		if closeErr := recording.Close(); closeErr != nil {
			recorded = fleet.RecordedPartial
			err = cmp.Or(err, closeErr)
		}
	}()
	return session.Serve(ctx, conn, config)
}

// flushSummary sends a session's summary now, even if ctx has ended, so that the voters have it by
// the time they have the command's result.
func (p *Part) flushSummary(ctx context.Context, id fleet.CommandID) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	p.spool().Flush(ctx, id)
}

var (
	errStopping = errors.New("the agent of this host is stopping")
	errRemoved  = errors.New("this host is no longer in the fleet")
)

// leaveGrace is how long a session outlasts its host's membership, so that a stopping agent can give its own reason first.
const leaveGrace = 5 * time.Second

// sessionContext returns the context of a session, and a function that ends it and must be called.
//
// The context's cause decides whether the session's processes are killed or only hung up, so it
// does not inherit the step's cause. It ends:
//
//   - with session.KillCause, if an operator cancels the command;
//   - with errStopping, which only hangs up, if the step ends for another reason;
//   - with errRemoved, if the host leaves the fleet, because voters can then no longer revoke it.
func (p *Part) sessionContext(step context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, end := context.WithCancelCause(context.WithoutCancel(step))
	stopWatchingStep := context.AfterFunc(step, func() {
		if runcmd.Cancelled(step) {
			end(session.KillCause(context.Cause(step)))
		}
		end(errStopping) // has no effect after a kill: the first cause wins
	})

	stopWatchingMembership := context.AfterFunc(p.host.InFleet(), func() {
		if sleep.For(ctx, leaveGrace) {
			end(errRemoved)
		}
	})

	return ctx, func(cause error) {
		stopWatchingStep()
		stopWatchingMembership()
		end(cause)
	}
}

// revocableConn checks for a revocation before it returns a read error. Voters disconnect a
// revoked operator, whose processes must then be killed. After an ordinary hangup they may
// keep running.
type revocableConn struct {
	net.Conn
	checkRevoked func()
}

func (c *revocableConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.checkRevoked()
	}
	return n, err
}

const (
	// revocationPoll is how often a host asks the voters whether a session's operator still has
	// permission.
	revocationPoll = 10 * time.Second

	// revocationTimeout limits that check when the connection breaks.
	revocationTimeout = 2 * time.Second

	// voterHedgeDelay is how long to wait for a voter before trying another.
	voterHedgeDelay = 800 * time.Millisecond

	// flushTimeout is how long the end of a session waits for voters to store its summary.
	flushTimeout = 2 * time.Second
)

// callVoter calls any voter. A denial other than the end of access may be specific to one
// voter, such as one with an outdated trust.json, so the others are tried too.
func callVoter[Req, Resp any](ctx context.Context, h Host, method rpc.Op[Req, Resp], req *Req) (*Resp, error) {
	isFinal := func(err error) bool { return endOfAccess(err) != nil }
	return rpc.CallAnyVoterUntil(ctx, method, h.RPC(), h.Voters(), voterHedgeDelay, req, isFinal)
}

// sendChunk delivers a chunk of a recording, and calls end if access has ended. Users
// see its error, so the details go to the log.
func (p *Part) sendChunk(ctx context.Context, req *rpc.RecordRequest, end context.CancelCauseFunc) error {
	_, err := callVoter(ctx, p.host, rpc.MethodRecord, req)
	if err == nil {
		return nil
	}

	// Voters store a chunk before they check the operator's access, so this denial loses nothing.
	if cause := endOfAccess(err); cause != nil {
		end(cause)
		return nil
	}

	p.host.Log("sessions").Warn("cannot deliver a recording to the voters", "session", req.Command, "err", err)
	if fleet.KindOf(err) == fleet.TooLarge {
		return fleet.Errorf(fleet.TooLarge, "size limit reached")
	}
	return fleet.Errorf(fleet.Unavailable, "voters are unavailable or out of space")
}

// order holds the inputs of a session step.
type order struct {
	Key         fleet.PublicKey // the client's session key
	Reason      string
	Idle        time.Duration // timeout without traffic in either direction
	MaxDuration time.Duration
}

// parseOrder reads the resolved inputs of the step.
func parseOrder(inputs map[string]any) (order, error) {
	var o order
	text := map[string]string{}
	for name, v := range inputs {
		s, ok := v.(string)
		if !ok {
			return o, fleet.Errorf(fleet.Invalid, "%.64q must be text", name)
		}
		text[name] = s
	}

	var err error
	o.Key, err = fleet.ParsePublicKey(text["clientKey"])
	if err != nil {
		return o, err
	}
	o.Idle, err = parseSecondsInput(text, "idleTimeout")
	if err != nil {
		return o, err
	}
	o.MaxDuration, err = parseSecondsInput(text, "timeoutSeconds")
	if err != nil {
		return o, err
	}
	o.Reason = text["reason"]
	return o, nil
}

func parseSecondsInput(inputs map[string]string, name string) (time.Duration, error) {
	const maxBits = 20 // about 12 days
	n, err := strconv.ParseUint(inputs[name], 10, maxBits)
	if err != nil || n == 0 {
		return 0, fleet.Errorf(fleet.Invalid, "%s %.20q is not a number of seconds", name, inputs[name])
	}
	return time.Duration(n) * time.Second, nil
}
