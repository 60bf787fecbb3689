package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

// This file lets a host find out that it was removed from the fleet. A removed host's
// connections are rejected, so it cannot be notified. Instead, a host whose heartbeats go
// unanswered asks at the join endpoint, which needs no certificate. As for a ticket, k voters
// must agree, so that one compromised voter cannot evict hosts.

// departure handles this host leaving or being removed from the fleet.
type departure struct {
	*system

	leaveMu sync.Mutex // held during Leave
}

// maxGoneText limits the length of a voter's removal message.
const maxGoneText = 512

// runRemovalCheck checks periodically for removal while no voter responds to heartbeats.
func (d *departure) runRemovalCheck(ctx context.Context) error {
	every := d.fleetView.HeartbeatInterval()
	for {
		if !sleep.For(ctx, every) {
			return nil
		}
		if d.self.Gone() != nil {
			return nil
		}

		heard := d.beats.LastHeard()
		if !heard.IsZero() && d.cfg.Now().Sub(heard).Abs() < 2*every { // simulated clocks are not monotonic
			continue
		}

		d.trustExchange.Seek(ctx)
		d.askIfRemoved(ctx)
	}
}

// askTimeout bounds one round of requests to all voters.
const askTimeout = 20 * time.Second

// askIfRemoved asks every voter whether this host is still in the fleet. It also replaces a
// certificate that expired while the host was off, is not yet valid because a voter's clock
// was ahead, or was issued by a key that is no longer trusted.
func (d *departure) askIfRemoved(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	trust := d.self.Trust()
	removals, renewals := d.pollEnrollment(ctx, trust)
	if len(removals) >= trust.K && d.raftMember() == nil { // quorum members cannot be removed
		for _, v := range trust.Voters { // use a fixed order, so that the message is deterministic
			if text, ok := removals[v.Node]; ok {
				d.end(enrol.Gone{How: enrol.GoneRemoved, Message: text[:min(len(text), maxGoneText)]})
				return
			}
		}
	}

	d.replaceInvalidCertificate(renewals)
}

// pollEnrollment returns the messages of the voters that report this host as removed, and the
// certificates that the other voters offer.
func (d *departure) pollEnrollment(ctx context.Context, trust *identity.Trust) (map[fleet.NodeID]string, []*enrol.Renewal) {
	var mu sync.Mutex // guards removals and renewals
	removals := map[fleet.NodeID]string{}
	var renewals []*enrol.Renewal

	var wg sync.WaitGroup
	for _, v := range trust.Voters {
		wg.Go(func() {
			responder, got, err := d.trustExchange.CheckEnrollment(ctx, v.Node)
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
func (d *departure) replaceInvalidCertificate(renewals []*enrol.Renewal) {
	trust := d.self.Trust() // the responses may have updated trust.json
	now := d.cfg.Now()
	leaf := d.self.AgentCert().Leaf
	inValidityPeriod := !now.Before(leaf.NotBefore) && !now.After(leaf.NotAfter)
	if inValidityPeriod && trust.Issuer(d.credentials.IssuedBy(), now) {
		return // the certificate is valid, so heartbeats fail for another reason
	}

	i := slices.IndexFunc(renewals, func(r *enrol.Renewal) bool { return trust.Issuer(r.IssuedBy, now) })
	if i < 0 {
		return
	}

	renewal := renewals[i]
	err := d.credentials.Install(&rpc.RenewResponse{
		Certificate: renewal.Certificate,
		Issuer:      renewal.Issuer,
		Root:        renewal.Root,
		NodeRecord:  renewal.NodeRecord,
	})
	if err != nil {
		d.log.Warn("cannot replace this host's invalid certificate", "err", err)
		return
	}
	d.log.Info("replaced this host's invalid certificate")
	d.beats.Kick()
}

// end stops this host from running commands. The agent stays up to report the reason, since
// the service manager would restart it anyway.
func (d *departure) end(g enrol.Gone) {
	g.At = fleet.InstantOf(d.cfg.Now().UnixNano())
	if !d.self.MarkGone(&g) {
		return
	}

	if err := d.self.Dir().SaveGone(g); err != nil {
		d.log.Warn("cannot record that this host is no longer in the fleet", "err", err)
	}

	if g.How == enrol.GoneLeft {
		d.log.Info("this host left the fleet")
		return
	}
	d.log.Error("this host is no longer in the fleet and will not run commands", "reason", g.Message)
}
