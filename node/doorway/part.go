package doorway

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/recordings"
	"fleet/node/rpc"
	"fleet/node/runcmd"
	"fleet/node/session"
	"fleet/node/sleep"
	"fleet/node/transport"
)

// Host is what sessions need of the host that they are on.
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
}

// Part lets operators' programs in and serves their sessions.
type Part struct {
	host Host

	policy Policy

	door *door
	key  func() ssh.Signer // of the SSH server: a program learns it with the welcome
}

// Policy is a host's configuration for sessions.
type Policy struct {
	Auditors []age.Recipient // nobody: nothing is recorded
	Required bool            // no session begins without auditors

	RemoteForwarding, AgentForwarding bool
}

// NewPart makes the part of a host.
func NewPart(h Host, policy Policy) *Part {
	return &Part{host: h, policy: policy, door: newDoor(), key: sync.OnceValue(func() ssh.Signer { return serverKey(h.Key()) })}
}

// serverKey is the key of a host's SSH server, always the same one: it is made of a
// signature that nobody but the host can make, and that it shows to nobody.
func serverKey(agent identity.PrivateKey) ssh.Signer {
	seed := sha256.Sum256(agent.Sign(identity.UseSession, []byte("key of the SSH server")))
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed[:]))
	if err != nil {
		panic(err) // every Ed25519 key signs
	}
	return signer
}

// Run opens the door until ctx is done.
func (p *Part) Run(ctx context.Context) error {
	return p.door.serve(ctx, p.host.Listener(transport.Session), p.host.Log("sessions"))
}

// Plugins are the step of a session.
func (p *Part) Plugins() runcmd.Plugins { return runcmd.Plugins{Action: plugin{p}} }

type plugin struct{ *Part }

// Attended says that a session ends with the agent.
func (plugin) Attended() {}

// Run is one session: it lets one program in and serves it until one of them ends it.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	o, err := parseOrder(t.Step.Inputs)
	if err != nil {
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
	}
	err = p.serve(ctx, t, o)
	switch {
	case ctx.Err() != nil:
		return runcmd.StoppedOutcome(ctx, -1)
	case err != nil:
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
	}
	return runcmd.Outcome{State: fleet.Success}
}

func (p plugin) serve(ctx context.Context, t *runcmd.Task, o order) (err error) {
	if p.policy.Required && len(p.policy.Auditors) == 0 {
		return fleet.Errorf(fleet.Denied, "this host records every session, and no auditor is named who could read it").
			WithHint("name one in its fleet.yaml: sessions.auditors")
	}
	conn, err := p.door.admit(ctx, o.Key, Welcome{Ticket: t.Ticket, HostKey: p.key().PublicKey().Marshal()})
	if err != nil {
		return err
	}
	ctx, end := sessionContext(ctx)
	defer end(nil)
	ask := func(ctx context.Context) {
		if err := p.keep(ctx, &rpc.RecordRequest{Command: t.Command}); fleet.KindOf(err) == fleet.Denied {
			end(session.Kill(err))
		}
	}
	go func() {
		for sleep.For(ctx, askEvery) {
			ask(ctx)
		}
	}()
	c := session.Config{
		ID: t.Command, Account: t.Account, Start: t.Start, HostKey: p.key(), Idle: o.Idle, Whole: o.Whole, Dismissed: t.Dismissed,
		Title:  strings.TrimSuffix(fmt.Sprintf("%s as %s: %s", p.host.Name(), t.Account.Name, o.Reason), ": "),
		Event:  func(line string) { fmt.Fprintf(t.Stdout, "%s %s\n", p.host.Now().UTC().Format(time.RFC3339), line) },
		Logger: p.host.Log("sessions"),

		RemoteForwarding: p.policy.RemoteForwarding, AgentForwarding: p.policy.AgentForwarding,
	}
	if len(p.policy.Auditors) > 0 {
		w := recordings.NewWriter(ctx, p.policy.Auditors, func(ctx context.Context, n uint32, sealed []byte) error {
			err := p.keep(ctx, &rpc.RecordRequest{Command: t.Command, N: n, Sealed: sealed})
			if fleet.KindOf(err) == fleet.Denied { // the session ends, and what it showed is kept to the last
				end(session.Kill(err))
				return nil
			}
			return err
		})
		c.Record = w
		defer func() { err = errors.Join(err, w.Close()) }()
	}
	return session.Serve(ctx, &cut{conn, func() {
		ctx, cancel := context.WithTimeout(ctx, cutPatience)
		defer cancel()
		ask(ctx)
	}}, c)
}

// sessionContext ends with the context of a step: as a kill if an operator cancelled the
// command, otherwise as a hangup.
func sessionContext(step context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, end := context.WithCancelCause(context.WithoutCancel(step))
	stop := context.AfterFunc(step, func() {
		if runcmd.Cancelled(step) {
			end(session.Kill(context.Cause(step)))
		}
		end(errors.New("the agent of this host is stopping"))
	})
	return ctx, func(cause error) {
		stop()
		end(cause)
	}
}

// cut is a connection that asks before it says that it broke: a voter cuts off who may
// have no session any more, and then nothing of his is to go on here, as it may when
// somebody only left.
type cut struct {
	net.Conn
	ask func()
}

func (c *cut) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.ask()
	}
	return n, err
}

const (
	// askEvery is how often a host asks whether a session may go on, and ends it when a
	// voter says that its operator lost the right.
	askEvery = 10 * time.Second

	// cutPatience is how long the end of a connection waits for that answer.
	cutPatience = 2 * time.Second

	// voterPatience is how long a voter may be silent before another is asked.
	voterPatience = 800 * time.Millisecond
)

// keep brings a piece of a recording to a voter, any one.
func (p plugin) keep(ctx context.Context, req *rpc.RecordRequest) error {
	_, err := rpc.CallAnyVoter[rpc.RecordRequest, rpc.Empty](ctx, p.host.RPC(), p.host.Voters(), voterPatience, rpc.MethodRecord, req)
	return err
}

// order is what the step of a session is told.
type order struct {
	Key    fleet.PublicKey // of the program that is let in
	Reason string
	Idle   time.Duration // without a byte either way
	Whole  time.Duration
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
	if o.Key, err = fleet.ParsePublicKey(text["clientKey"]); err != nil {
		return o, err
	}
	for name, d := range map[string]*time.Duration{"idleTimeout": &o.Idle, "timeoutSeconds": &o.Whole} {
		n, err := strconv.ParseUint(text[name], 10, 20)
		if err != nil || n == 0 {
			return o, fleet.Errorf(fleet.Invalid, "%s %.20q is not a number of seconds", name, text[name])
		}
		*d = time.Duration(n) * time.Second
	}
	o.Reason = text["reason"]
	return o, nil
}
