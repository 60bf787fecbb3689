package statemanager

// An association is a job that is assigned to hosts. With the schedule "once", a host must not repeat
// a revision of it that has already run. But the host can lose its record of that run, or be restored
// to an earlier time. It therefore sends a receipt for each such run to the voters, the servers that
// hold the fleet's state (sendReceipts), and asks them for a receipt before it starts one (mayStart).

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

const (
	receiptFormat = 1
	maxReceipt    = 1 << 10

	recheckAfter = 30 * time.Second // before mayStart is retried, if it could not tell whether a job has run
	resendAfter  = time.Minute      // before receipts are resent to a voter that has not acknowledged them
)

// receipt describes a finished run. The host signs it, so that a voter cannot forge a receipt
// to suppress the first run.
type receipt struct {
	Format   uint8                `msgpack:"v"`
	Name     string               `msgpack:"n"`
	Revision string               `msgpack:"rv"`
	Run      fleet.AssociationRun `msgpack:"r"` // without changes and output
}

func (r receipt) sign(key identity.PrivateKey) []byte {
	payload := wire.MustMarshal(&r)
	return identity.EncodeSigned(payload, key.Sign(identity.UseOnceRun, payload))
}

func parseReceipt(b []byte, key fleet.PublicKey) (r receipt, err error) {
	payload, signature, err := identity.DecodeSigned(b, maxReceipt, "run receipt", &r)
	if err != nil {
		return r, err
	}
	if r.Format != receiptFormat {
		return r, fleet.Errorf(fleet.Invalid, "the run receipt has format %d; this release supports format %d", r.Format, receiptFormat)
	}
	if !identity.Verify(key, identity.UseOnceRun, payload, signature) {
		return r, fleet.Errorf(fleet.Invalid, "the run receipt has an invalid signature")
	}
	return r, nil
}

// receipts returns the runs that the voters should store.
//
// A new association first reaches the host as a rollout's command, and only later enters rec.list. The
// command does not include the schedule, so until then the association is assumed to be "once".
func (rec *Reconciler) receipts() (all []receipt) {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	for _, name := range slices.Sorted(maps.Keys(rec.records)) {
		if strings.HasPrefix(name, droppedPrefix) { // a saved copy, for an association that is no longer assigned
			continue
		}

		for _, r := range rec.onceRunsLocked(name) {
			if r == nil || r.isOpen() || r.Retry {
				continue // there is no final result yet
			}
			summary := r.AssociationRun
			summary.Changes, summary.Output = nil, ""
			all = append(all, receipt{Format: receiptFormat, Name: name, Revision: r.Revision, Run: summary})
		}
	}
	return all
}

// onceRunsLocked returns the runs of an association that can need a receipt: the newest, whose
// revision may become active, and the last of the assigned revision. Either can be nil.
func (rec *Reconciler) onceRunsLocked(name string) []*run {
	newest := rec.records[name].last()
	assigned := rec.list.Find(name)
	if assigned == nil {
		return []*run{newest}
	}
	if assigned.Schedule.Expression != fleet.ScheduleOnce {
		return nil
	}

	lastOfAssigned := rec.records[name].lastOf(assigned.Revision)
	if lastOfAssigned == newest {
		return []*run{newest}
	}
	return []*run{newest, lastOfAssigned}
}

// receiptDelivery tracks which voters still need the host's current receipts.
type receiptDelivery struct {
	version string          // identifies the receipts and the trust bundle, which lists the voters
	pending []fleet.NodeID  // voters that have not acknowledged this version
	retryAt time.Time       // the earliest time of the next attempt
	sent    map[string]bool // associations for which voters may have a receipt
}

// sendReceipts keeps the voters' receipts up to date. Each request has all current receipts, and
// names the associations whose receipts the voter should drop. The scheduler signals rec.send on each
// of its passes, so retries need no timer of their own.
func (rec *Reconciler) sendReceipts(ctx context.Context) {
	delivery := &receiptDelivery{sent: map[string]bool{}}
	for {
		select {
		case <-ctx.Done():
			return
		case <-rec.send:
		}

		all := rec.receipts()
		rec.restartDeliveryIfChanged(delivery, all)
		if delivery.isDue(all) {
			rec.deliverReceipts(ctx, delivery, all)
		}
	}
}

// restartDeliveryIfChanged makes all voters pending again if the receipts or the trust bundle have changed.
func (rec *Reconciler) restartDeliveryIfChanged(d *receiptDelivery, all []receipt) {
	trust := rec.host.Trust()
	version := fmt.Sprint(trust.Epoch, trust.Version, fleet.Sum(wire.MustMarshal(all)))
	if version == d.version {
		return
	}
	d.version = version
	d.pending = slices.Clone(rec.host.Voters())
	d.retryAt = time.Time{}
}

func (d *receiptDelivery) isDue(all []receipt) bool {
	if len(all) == 0 && len(d.sent) == 0 {
		return false // there is nothing to store or to drop
	}
	return len(d.pending) > 0 && !time.Now().Before(d.retryAt)
}

// deliverReceipts makes one attempt to update the pending voters, and records the outcome in d.
func (rec *Reconciler) deliverReceipts(ctx context.Context, d *receiptDelivery, all []receipt) {
	req := &rpc.OnceRunsRequest{}
	for _, r := range all {
		req.Receipts = append(req.Receipts, r.sign(rec.host.Key()))
		d.sent[r.Name] = true
	}
	req.Drop = rec.unassigned(d.sent)

	replies := rec.exchangeReceipts(ctx, d.pending, req)
	hasAcknowledged := func(voter fleet.NodeID) bool { return replies[voter] != nil }
	d.pending = slices.DeleteFunc(d.pending, hasAcknowledged)
	d.retryAt = time.Now().Add(resendAfter)

	// A name stays in d.sent, and so in each request, until every voter has dropped its receipt.
	if len(d.pending) == 0 {
		for _, name := range req.Drop {
			delete(d.sent, name)
		}
	}
}

// unassigned returns the associations in names for which the host no longer has a record, for
// example because it lost a label. If the host regains the label, those associations run
// again.
func (rec *Reconciler) unassigned(names map[string]bool) []string {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	sorted := slices.Sorted(maps.Keys(names))
	hasRecord := func(name string) bool { return rec.records[name] != nil }
	return slices.DeleteFunc(sorted, hasRecord)
}

// exchangeReceipts sends a request to the voters concurrently, and returns their replies. A voter that
// fails has no entry. One whose release lacks the method, and so has no receipts, has a nil entry.
func (rec *Reconciler) exchangeReceipts(ctx context.Context, voters []fleet.NodeID, req *rpc.OnceRunsRequest) map[fleet.NodeID]*rpc.OnceRunsResponse {
	var mu sync.Mutex // guards replies
	replies := map[fleet.NodeID]*rpc.OnceRunsResponse{}
	var wg sync.WaitGroup
	for _, voter := range voters {
		wg.Go(func() {
			resp, err := rpc.MethodOnceRuns.Call(ctx, rec.host.RPC(), rpc.QuorumHost(voter), req)
			if err != nil && fleet.KindOf(err) != fleet.NotFound {
				rec.log.Debug("cannot exchange run receipts", "peer", voter, "err", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			replies[voter] = resp
		})
	}
	wg.Wait()
	return replies
}

// mayStart reports whether a due run can start. For "once", a majority of the voters must respond
// without a receipt. If there is a receipt, mayStart restores the host's record from it.
func (rec *Reconciler) mayStart(ctx context.Context, list *association.List, name string) bool {
	a := list.Find(name)
	if a.Schedule.Expression != fleet.ScheduleOnce {
		return true
	}

	// Restoring the fleet from a backup can discard a revision that this host has run. If that
	// revision had the same job, its run counts for this one.
	sameJob := func(job fleet.Digest) bool { return job == a.Job }
	if rec.inheritLost(name, a.Revision, a.Version, sameJob) {
		return false
	}

	history := rec.recoverOnceHistory(ctx, a)

	rec.mu.Lock()
	defer rec.mu.Unlock()
	if rec.list != list || ctx.Err() != nil { // a newer list may have paused or removed the association
		return false
	}

	t := rec.timetables[name]
	if history == mayHaveRun {
		t.checkFailed = rec.host.Now() // the scheduler tries again after recheckAfter
	} else {
		t.checkFailed = time.Time{}
	}
	rec.timetables[name] = t
	return history == hasNeverRun
}

// onceHistory is what the voters' receipts show about a revision on this host.
type onceHistory int

const (
	mayHaveRun onceHistory = iota
	hasAlreadyRun
	hasNeverRun
)

// recoverOnceHistory asks the voters whether the assigned revision has run on this host. If it has,
// the host's record is restored from the receipt.
func (rec *Reconciler) recoverOnceHistory(ctx context.Context, a *association.Assignment) onceHistory {
	voters := rec.host.Voters()

	// If the host knows that it has lost its record, a receipt can usually replace it. The exception is a
	// job with hooks that take the host out of service: only the record shows whether the host has
	// returned. checkForgottenJob detects such a job, and then marks the host as possibly out of service.
	recordIsLost := rec.hasForgotten(a.Name)
	if recordIsLost {
		if receiptSuffices := rec.checkForgottenJob(a); !receiptSuffices {
			return mayHaveRun
		}
	}

	found, responded := rec.restoreFromReceipt(ctx, voters, a.Name, a.Revision)
	switch {
	case found:
		return hasAlreadyRun
	case recordIsLost:
		return mayHaveRun // the receipt may never have reached the voters
	case responded <= len(voters)/2:
		return mayHaveRun // a voter that did not respond may have the receipt
	}
	return hasNeverRun
}

// restoreFromReceipt asks the voters for the receipt of a revision, and stores the run in the first
// valid one. If there is none, responded is how many voters answered without a receipt.
func (rec *Reconciler) restoreFromReceipt(ctx context.Context, voters []fleet.NodeID, name, revision string) (found bool, responded int) {
	replies := rec.exchangeReceipts(ctx, voters, &rpc.OnceRunsRequest{Name: name, Revision: revision})
	for voter, resp := range replies {
		if resp == nil || len(resp.Receipt) == 0 {
			responded++
			continue
		}

		r, err := parseReceipt(resp.Receipt, rec.host.Key().Public())
		if err != nil || r.Name != name || r.Revision != revision {
			rec.log.Warn("voter returned an invalid run receipt", "peer", voter, "err", err)
			continue
		}
		if err := rec.store(name, run{AssociationRun: r.Run, Revision: r.Revision}); err != nil {
			rec.log.Warn("failed to record association run", "association", name, "err", err)
		}
		return true, responded
	}
	return false, responded
}
