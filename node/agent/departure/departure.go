// Package departure takes this host out of the fleet at its own request.
//
// It also lets a host find out that it was removed from the fleet. A removed host's connections are
// rejected, so it cannot be notified. Instead, a host whose heartbeats go unanswered asks at the
// join endpoint, which needs no certificate. As many voters must agree as are needed to sign a
// command (Trust.K), so that one compromised voter cannot evict hosts.
package departure

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"fleet/node/agent/cloneguard"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/hoststatus"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/cluster/enrollment"
	"fleet/node/command/receiver"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
)

// Config lists what a Departure needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Member      raftmember.Current
	Credentials *hostcert.Credentials
	Exchange    *trustexchange.Exchange
	Clones      *cloneguard.Guard
	Status      *hoststatus.Reporter
	Life        *lifecycle.Life
	RPC         *rpc.Client // uses the agent identity
	Beats       *presence.Beats
	Orders      *receiver.Orders
	Now         func() time.Time
	Logger      *slog.Logger
}

// Departure handles this host leaving or being removed from the fleet.
type Departure struct {
	cfg Config

	leaveMu sync.Mutex // held during Leave
}

// New returns a Departure.
func New(cfg Config) *Departure {
	return &Departure{cfg: cfg}
}

// maxGoneText limits the length of a voter's removal message.
const maxGoneText = 512

// Run checks periodically for removal while no voter responds to heartbeats.
func (d *Departure) Run(ctx context.Context) error {
	every := d.cfg.View.HeartbeatInterval()
	for d.cfg.Self.Gone() == nil {
		if !sleep.For(ctx, every) {
			return nil
		}

		heard := d.cfg.Beats.LastHeard()
		recentlyHeard := !heard.IsZero() && d.cfg.Now().Sub(heard).Abs() < 2*every // simulated clocks are not monotonic
		if !recentlyHeard && d.cfg.Self.Gone() == nil {
			d.cfg.Exchange.Seek(ctx)
			d.askIfRemoved(ctx)
		}
	}

	d.cancelCommands(ctx)
	return nil
}

// cancelCommands stops what still runs on a host that is no longer in the fleet. The voters have
// reported those commands as interrupted, and no operator can reach the host to cancel them.
func (d *Departure) cancelCommands(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()

	if canceled, _ := d.cfg.Orders.Depart(ctx); canceled > 0 {
		d.cfg.Logger.Warn("canceled the commands of this host, which is no longer in the fleet", "commands", canceled)
	}
}

// askTimeout bounds one round of requests to all voters.
const askTimeout = 20 * time.Second

// askIfRemoved asks every voter whether this host is still in the fleet. It also replaces a
// certificate that expired while the host was off, is not yet valid because a voter's clock
// was ahead, or was issued by a key that is no longer trusted.
func (d *Departure) askIfRemoved(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	trust := d.cfg.Self.Trust()
	removals, renewals := d.pollEnrollment(ctx, trust)
	if len(removals) >= trust.K && d.cfg.Member() == nil { // quorum members cannot be removed
		for _, v := range trust.Voters { // use a fixed order, so that the message is deterministic
			if text, ok := removals[v.Node]; ok {
				d.end(enrollment.Gone{How: enrollment.GoneRemoved, Message: text[:min(len(text), maxGoneText)]})
				return
			}
		}
	}

	d.replaceInvalidCertificate(renewals)
}

// pollEnrollment returns the messages of the voters that report this host as removed, and the
// certificates that the other voters offer.
func (d *Departure) pollEnrollment(ctx context.Context, trust *identity.Trust) (map[fleet.NodeID]string, []*enrollment.Renewal) {
	var mu sync.Mutex // guards removals and renewals
	removals := map[fleet.NodeID]string{}
	var renewals []*enrollment.Renewal

	var wg sync.WaitGroup
	for _, v := range trust.Voters {
		wg.Go(func() {
			responder, got, err := d.cfg.Exchange.CheckEnrollment(ctx, v.Node)
			if responder.Node != v.Node || responder.Key != v.Key {
				return // no response, or a different host has that address
			}

			mu.Lock()
			defer mu.Unlock()
			var refused *fleet.Error
			switch {
			case err == nil:
				renewals = append(renewals, got)
			case errors.As(err, &refused) && refused.Code == fleet.CodeNodeRemoved:
				removals[v.Node] = refused.Message
			}
		})
	}
	wg.Wait()
	return removals, renewals
}

// replaceInvalidCertificate installs the first renewal from a trusted issuer, unless the current
// certificate is valid.
func (d *Departure) replaceInvalidCertificate(renewals []*enrollment.Renewal) {
	trust := d.cfg.Self.Trust() // the responses may have updated trust.json
	now := d.cfg.Now()
	leaf := d.cfg.Self.AgentCert().Leaf
	inValidityPeriod := !now.Before(leaf.NotBefore) && !now.After(leaf.NotAfter)
	if inValidityPeriod && trust.Issuer(d.cfg.Credentials.IssuedBy(), now) {
		return // the certificate is valid, so heartbeats fail for another reason
	}

	i := slices.IndexFunc(renewals, func(r *enrollment.Renewal) bool { return trust.Issuer(r.IssuedBy, now) })
	if i < 0 {
		return
	}

	renewal := renewals[i]
	err := d.cfg.Credentials.Install(&rpc.RenewResponse{
		Certificate: renewal.Certificate,
		Issuer:      renewal.Issuer,
		Root:        renewal.Root,
		NodeRecord:  renewal.NodeRecord,
	})
	if err != nil {
		d.cfg.Logger.Warn("cannot replace this host's invalid certificate", "err", err)
		return
	}
	d.cfg.Logger.Info("replaced this host's invalid certificate")
	d.cfg.Beats.Kick()
}

// end stops this host from running commands. The agent stays up to report the reason, since
// the service manager would restart it anyway.
func (d *Departure) end(g enrollment.Gone) {
	g.At = fleet.InstantOf(d.cfg.Now().UnixNano())
	if !d.cfg.Self.MarkGone(&g) {
		return
	}

	if err := d.cfg.Self.Dir().SaveGone(g); err != nil {
		d.cfg.Logger.Warn("cannot record that this host is no longer in the fleet", "err", err)
	}

	if g.How == enrollment.GoneLeft {
		d.cfg.Logger.Info("this host left the fleet")
		return
	}
	d.cfg.Logger.Error("this host is no longer in the fleet and will not run commands", "reason", g.Message)
}
