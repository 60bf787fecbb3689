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

	recheckAfter = 30 * time.Second
	resendAfter  = time.Minute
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

		// Two runs can need a receipt: the newest, whose revision may become active, and the last of
		// the assigned revision. They are usually the same run, which Compact then lists once.
		runs := []*run{rec.records[name].last()}
		if a := rec.list.Find(name); a != nil {
			if a.Schedule.Expression != fleet.ScheduleOnce {
				continue
			}
			runs = append(runs, rec.records[name].lastOf(a.Revision))
		}

		for _, r := range slices.Compact(runs) {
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

// sendReceipts keeps the voters' receipts up to date. Each request has all current receipts, and
// names the associations whose receipts the voter should drop. The scheduler signals rec.send on each
// of its passes, so retries need no timer of their own.
func (rec *Reconciler) sendReceipts(ctx context.Context) {
	var version string         // identifies the receipts and the trust bundle
	var pending []fleet.NodeID // voters that have not acknowledged this version
	var retryAt time.Time
	sent := map[string]bool{} // names for which voters may have a receipt
	for {
		select {
		case <-ctx.Done():
			return
		case <-rec.send:
		}

		// Send to all voters again whenever the receipts change, or the trust bundle, which lists the voters.
		all := rec.receipts()
		trust := rec.host.Trust()
		current := fmt.Sprint(trust.Epoch, trust.Version, fleet.Sum(wire.MustMarshal(all)))
		if current != version {
			version = current
			pending = slices.Clone(rec.host.Voters())
			retryAt = time.Time{}
		}

		nothingToSend := len(all) == 0 && len(sent) == 0
		if nothingToSend || len(pending) == 0 || time.Now().Before(retryAt) {
			continue
		}

		req := &rpc.OnceRunsRequest{}
		for _, r := range all {
			req.Receipts = append(req.Receipts, r.sign(rec.host.Key()))
			sent[r.Name] = true
		}
		req.Drop = rec.unassigned(sent)

		replies := rec.exchangeReceipts(ctx, pending, req)
		pending = slices.DeleteFunc(pending, func(voter fleet.NodeID) bool { return replies[voter] != nil })
		retryAt = time.Now().Add(resendAfter)
		if len(pending) == 0 { // every voter has dropped these
			for _, name := range req.Drop {
				delete(sent, name)
			}
		}
	}
}

// unassigned returns the associations in names for which the host no longer has a record, for
// example because it lost a label. If the host regains the label, those associations run
// again.
func (rec *Reconciler) unassigned(names map[string]bool) []string {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(names)), func(name string) bool { return rec.records[name] != nil })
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

	voters := rec.host.Voters()

	// An association is "forgotten" if the host knows that it has lost the record. It must not start
	// even if no receipt is found, because the receipt may never have reached the voters.
	//
	// A receipt can usually replace the lost record. The exception is a job with hooks that take the host
	// out of service: only the record shows whether the host has returned. checkForgottenJob detects
	// such a job, and then marks the host as possibly out of service.
	forgotten := rec.hasForgotten(name)
	receiptSuffices := true
	if forgotten {
		receiptSuffices = rec.checkForgottenJob(a)
	}

	var found bool
	var responded int
	if receiptSuffices {
		found, responded = rec.restoreFromReceipt(ctx, voters, name, a.Revision)
	}

	rec.mu.Lock()
	defer rec.mu.Unlock()
	if rec.list != list || ctx.Err() != nil { // a newer list may have paused or removed the association
		return false
	}

	majority := responded > len(voters)/2
	neverRan := !found && majority && !forgotten

	t := rec.timetables[name]
	if found || neverRan {
		t.checkFailed = time.Time{}
	} else {
		t.checkFailed = rec.host.Now() // the scheduler tries again after recheckAfter
	}
	rec.timetables[name] = t
	return neverRan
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
