package copying

// An attempt talks to hosts in two ways. The command and its results go through the voters, as for
// any command. The files go over separate connections, which the client opens to some of the
// hosts: the attached ones. The command carries a new public key, by which a host recognizes the
// client on such a connection.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/sessions"
	"fleet/node/operator/targets"
	"fleet/node/protocol/filecopy"
	"fleet/node/protocol/sessionwire"
	"fleet/node/trust/ticket"
)

const (
	offlineEvery  = 3 * time.Second // interval between checks for offline hosts
	cancelTimeout = 5 * time.Second
	drainTimeout  = 10 * time.Second // time to read the data that a host sent before its result
	voterTimeout  = 5 * time.Minute  // how long to wait while no voter responds
	waitTimeout   = 72 * time.Hour   // time after which run.Wait stops retrying
)

// attempt is one try at a copy. Each attempt sends one command to the hosts.
type attempt struct {
	*Copy
	order           *filecopy.Order
	hosts, attached []*Host

	// connected is called with the connection to each attached host, and must close it.
	connected func(ctx context.Context, h *Host, conn net.Conn)

	// finished is called once for each host, with Copy.mu held.
	finished func(h *Host, result *fleet.InvocationEvent)

	id fleet.CommandID

	// running has the hosts without a result. The value ends the client's connection to the host,
	// if it has one. Guarded by Copy.mu.
	running map[fleet.NodeID]func()
}

// run returns when each host has reported or gone offline.
func (a *attempt) run(ctx context.Context) error {
	handshake, err := a.send(ctx)
	if err != nil {
		return err
	}

	a.running = map[fleet.NodeID]func(){}
	for _, h := range a.hosts {
		a.running[h.InstanceId] = func() {}
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var connections sync.WaitGroup
	for _, h := range a.attached {
		a.running[h.InstanceId] = a.startTransfer(ctx, &connections, handshake, h)
	}

	abandoned, err := a.wait(ctx)
	if abandoned || err != nil {
		// A host that comes back online must not change its files after it was reported as failed.
		a.cancelCommand(ctx)
	}

	if err != nil {
		cancel()
	}
	connections.Wait()
	return err
}

// startTransfer connects to h in the background, and passes the connection to a.connected. Call
// stop once the host has a result.
func (a *attempt) startTransfer(ctx context.Context, connections *sync.WaitGroup, handshake sessionwire.Handshake, h *Host) (stop func()) {
	untilResult, cancelNow := context.WithCancel(ctx)
	untilDrained, cancelLater := context.WithCancel(ctx)

	connections.Go(func() {
		conn := a.connect(untilResult, handshake, h)
		if conn == nil {
			return
		}

		if a.Collect {
			// The host's result can arrive before the last of its data.
			a.connected(untilDrained, h, conn)
		} else {
			a.connected(untilResult, h, conn)
		}
	})

	return func() {
		cancelNow()
		time.AfterFunc(drainTimeout, cancelLater)
	}
}

// cancelCommand cancels the command, even if ctx is done. A failure becomes a note of the result.
func (a *attempt) cancelCommand(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()

	if err := run.Cancel(ctx, a.api, a.id, nil); err != nil {
		a.withLock(func() {
			a.result.Notes = append(a.result.Notes, fmt.Sprintf("cannot cancel command %s: %v", a.id, err))
		})
	}
}

// send sends the command and sets a.id. It returns the handshake for connecting to the hosts.
func (a *attempt) send(ctx context.Context) (handshake sessionwire.Handshake, err error) {
	if a.api.Trust() == nil {
		return handshake, errors.New("a copy needs a client with Options.KeepTrust, to verify the hosts' tickets")
	}
	handshake.Key, err = identity.GenerateKey()
	if err != nil {
		return handshake, err
	}
	a.order.ClientKey = handshake.Key.Public()

	name, parameters := a.order.Command()
	command, err := run.BuiltIn(name, parameters, run.Options{Comment: a.Comment})
	if err != nil {
		return handshake, err
	}
	nodes := operator.Map(a.hosts, func(h *Host) fleet.NodeView { return h.node })
	if _, err := command.Bind(ctx, a.api, targets.Named(nodes)); err != nil {
		return handshake, err
	}
	handshake.Document, err = fleet.ParseDigest(command.Permission().SHA256)
	if err != nil {
		return handshake, err
	}

	sent, err := command.Send(ctx, a.api)
	if err != nil {
		return handshake, err
	}
	a.id = fleet.CommandID(sent.CommandId)
	a.result.Commands = append(a.result.Commands, sent.CommandId)

	// A host answers the handshake with its ticket, which is the voters' proof of the command. These
	// fields describe the ticket to expect.
	ids := operator.Map(a.hosts, func(h *Host) fleet.NodeID { return h.InstanceId })
	slices.Sort(ids)
	handshake.Parameters = fleet.Sum(wire.MustMarshal(wire.StringMap(parameters)))
	handshake.Targets = ticket.Root(ids)
	handshake.Trust = a.api.Trust()
	return handshake, nil
}

// connect connects to h, or returns nil once ctx is done. It keeps retrying, because a busy host may
// start the command late. h.dialErr keeps the last failure, for the host's error message.
func (a *attempt) connect(ctx context.Context, handshake sessionwire.Handshake, h *Host) net.Conn {
	handshake.Node = h.InstanceId
	for {
		conn, err := a.connectOnce(ctx, handshake, h)
		if err == nil {
			a.withLock(func() { h.dialErr = nil })
			return conn
		}

		if ctx.Err() == nil { // a cancellation would hide the real failure
			a.withLock(func() { h.dialErr = err })
		}
		if !sleep.For(ctx, time.Second) {
			return nil
		}
	}
}

// connectOnce dials h and completes the handshake.
func (a *attempt) connectOnce(ctx context.Context, handshake sessionwire.Handshake, h *Host) (net.Conn, error) {
	dialer := &sessions.Options{Dial: a.Dial, Now: a.Now}
	conn, err := dialer.Connect(ctx, a.api, &h.node)
	if err != nil {
		return nil, err
	}

	// The handshake takes no context, so closing the connection is what interrupts it.
	stopWatching := context.AfterFunc(ctx, func() { _ = conn.Close() })
	err = handshake.SendHello(conn)
	if err == nil {
		_, err = handshake.AwaitWelcome(conn)
	}
	if stillOpen := stopWatching(); !stillOpen {
		err = ctx.Err()
	}
	if err != nil {
		_ = conn.Close() // no files were sent
		return nil, err
	}
	return conn, nil
}

var errAllFinished = errors.New("all hosts have finished")

// wait follows the command. It abandons hosts that go offline, whose result might take a day.
func (a *attempt) wait(ctx context.Context) (abandoned bool, _ error) {
	// Hosts finish in two goroutines: this one receives results, and the other abandons hosts.
	// Either can stop both by calling end, with errAllFinished or with a failure.
	ctx, end := context.WithCancelCause(ctx)

	var watching sync.WaitGroup
	watching.Go(func() { abandoned = a.abandonLostHosts(ctx, end) })

	req := fleet.WatchCommandRequest{CommandId: a.id, Output: true}
	err := run.Wait(ctx, a.api, req, waitTimeout, func(result *fleet.InvocationEvent) error {
		a.finishHost(result, end)
		return nil
	})
	end(cmp.Or(err, errAllFinished))
	watching.Wait()

	// Use the cause from the first call of end. If that call interrupted run.Wait, err only reports
	// the cancellation.
	if cause := context.Cause(ctx); !errors.Is(cause, errAllFinished) {
		return abandoned, cause
	}
	return abandoned, nil
}

// finishHost records a host's result, unless it already has one. It calls end after the last host.
func (a *attempt) finishHost(result *fleet.InvocationEvent, end context.CancelCauseFunc) {
	a.mu.Lock()
	defer a.mu.Unlock()

	stop := a.running[result.InstanceId]
	if stop == nil {
		return
	}
	stop()
	a.finished(a.byID[result.InstanceId], result)

	delete(a.running, result.InstanceId)
	if len(a.running) == 0 {
		end(errAllFinished)
	}
}

// abandonLostHosts polls until ctx is done, and fails each running host that is offline or overdue.
// It reports whether any host was abandoned, and calls end if no voter responds for voterTimeout.
func (a *attempt) abandonLostHosts(ctx context.Context, end context.CancelCauseFunc) (abandoned bool) {
	began := time.Now()
	answered := began
	for sleep.For(ctx, offlineEvery) {
		names := a.runningHostNames()

		const strict = false // one missed heartbeat does not make a host offline
		offline, err := targets.Offline(ctx, a.api, names, strict)
		if err == nil {
			answered = time.Now()
		} else if time.Since(answered) > voterTimeout {
			end(err)
		}

		// Continue after a failed lookup, because hosts can still time out.
		for id := range names {
			var reason string
			switch {
			case a.Timeout > 0 && time.Since(began) > a.Timeout+offlineEvery:
				reason = "timed out before the host reported, so its result is unknown"
			case offline[id].PingStatus == fleet.PingConnectionLost:
				reason = "the host went offline, so its result is unknown"
			default:
				continue
			}
			abandoned = true
			a.finishHost(&fleet.InvocationEvent{InstanceId: id, Reason: reason}, end)
		}
	}
	return abandoned
}

// runningHostNames returns the names of the hosts that have no result yet.
func (a *attempt) runningHostNames() map[fleet.NodeID]string {
	a.mu.Lock()
	defer a.mu.Unlock()

	names := map[fleet.NodeID]string{}
	for id := range a.running {
		names[id] = a.byID[id].Name
	}
	return names
}

// failure returns why a host's step failed, and whether another attempt may resume it.
func (h *Host) failure(result *fleet.InvocationEvent) (reason string, retry bool) {
	reason = cmp.Or(strings.TrimSpace(run.Text(result.Stderr)), result.Reason, result.StatusDetails)
	if result.ResponseCode == filecopy.CodeRetry && h.dialErr != nil {
		reason += " (" + h.dialErr.Error() + ")"
	}
	return reason, result.ResponseCode == filecopy.CodeRetry || result.StatusDetails == fleet.Interrupted.Details()
}
