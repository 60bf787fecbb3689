package sessionbroker

// This file runs a session as a step of a command. The step waits for the client to connect, and then
// serves SSH on that connection. Meanwhile, it sends the recording to the voters, the servers that
// hold the fleet's state, and keeps asking them whether the operator still has access.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/recordings"
	"fleet/node/feature/session"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
)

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

	welcome := sessionwire.Welcome{
		Ticket:   t.Ticket,
		HostKey:  p.key().PublicKey().Marshal(),
		ECDSAKey: p.ecdsaKey().PublicKey().Marshal(),
		Framed:   true,
	}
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
	config.Notices = t.Notices
	config.Start = t.Start
	config.Idle = o.Idle
	config.MaxDuration = o.MaxDuration
	config.Dismissed = t.Dismissed
	config.Warnings = warnings
	config.Tunnels = t.Tunnels
	config.Framed = conn.framed
	if conn.ecdsa {
		config.ECDSAKey = p.ecdsaKey()
	}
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
	// It becomes RecordedYes with the first chunk, and RecordedPartial if the recording fails.
	state := recordingState{recorded: fleet.RecordedNo}
	defer func() {
		revoked := recordings.IsRevoked(context.Cause(ctx))
		login.finish(revoked, state)
		p.flushSummary(ctx, config.ID)
	}()

	endTranscript := login.transcribe(policy, &config)
	defer endTranscript()

	// A recording is encrypted to the auditors' keys, so there is none without auditors.
	if len(policy.Auditors) == 0 {
		return session.Serve(ctx, conn, config)
	}

	recording := recordings.NewWriter(ctx, policy.Auditors, func(ctx context.Context, n uint32, sealed []byte) error {
		state = recordingState{recorded: fleet.RecordedYes, chunks: n + 1}
		return p.sendChunk(ctx, &rpc.RecordRequest{Command: config.ID, N: n, Sealed: sealed}, end)
	})
	config.Record = recording
	defer func() {
		if closeErr := recording.Close(); closeErr != nil {
			state = recordingState{recorded: fleet.RecordedPartial}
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
