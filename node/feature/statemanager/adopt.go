package statemanager

// This file keeps a host's list of associations up to date.
//
// The list decides what runs as root, so the host does not take it from a single voter. Each
// heartbeat reply carries a digest of the list that the voter has for this host. A different digest
// only prompts an update: the host asks the voters in turn, and adopts the list that k of them
// return. In comments, k is that trust threshold, Trust().K, and not the methods' receiver.
//
// A voter "confirms" the host's list if it reports the same one, and otherwise "dissents". An
// update that fails or finds the voters divided starts a "dispute", which becomes a warning if it
// lasts. Heartbeats go to only two voters, so a periodic "audit" also asks one of the others.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/warning"
)

const (
	warnAfter  = 2 * time.Minute // how long a dispute lasts before it is reported
	auditEvery = 30 * time.Minute

	// A voter counts as unpolled if it last answered this long before the others confirmed the list.
	unpolledAfter = warnAfter / 4

	// These pauses follow each attempt, to limit the work that a malicious voter can cause.
	pauseAfterChange = 100 * time.Millisecond
	pauseAfterNone   = 2 * time.Second
)

var (
	errNoAgreement = errors.New("the voters returned different association lists")
	errDelayed     = errors.New("one voter returned a different association list, so the others may be withholding a change")
)

// Digest identifies the list that this host has.
func (k *Reconciler) Digest() *fleet.Digest {
	k.mu.Lock()
	defer k.mu.Unlock()
	return new(k.digest)
}

// ObserveDigest records the list digest from a voter's heartbeat reply. digest may be nil.
func (k *Reconciler) ObserveDigest(voter fleet.NodeID, digest *fleet.Digest) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.answered[voter] = k.host.Now()
	if digest == nil {
		return
	}
	if *digest != k.digest {
		k.dissent[voter] = k.host.Now()
		delete(k.confirmed, voter)
		signal(k.fetch)
		return
	}

	_, confirmedBefore := k.confirmed[voter]
	k.confirmed[voter] = k.host.Now()
	delete(k.dissent, voter)
	k.settleDisputeLocked()

	if !confirmedBefore { // at startup, runs wait for the list to be confirmed
		signal(k.wake)
	}
}

// settleDisputeLocked ends a dispute once no voter has reported another list for warnAfter, and
// k voters have confirmed this one since the dispute began.
func (k *Reconciler) settleDisputeLocked() {
	maps.DeleteFunc(k.dissent, func(_ fleet.NodeID, at time.Time) bool { return k.host.Now().Sub(at) > warnAfter })
	if k.disputed.IsZero() || len(k.dissent) > 0 {
		return
	}
	if k.confirmedAtLocked().After(k.disputed) {
		k.disputed, k.dispute = time.Time{}, nil
	}
}

// confirmedAtLocked returns the latest time since which k voters have confirmed the list, or zero.
func (k *Reconciler) confirmedAtLocked() time.Time {
	var times []time.Time
	for _, voter := range k.host.Voters() {
		times = append(times, k.confirmed[voter])
	}

	// With the newest first, the k-th time is the oldest confirmation that is needed.
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	if need := k.host.Trust().K; need > 0 && need <= len(times) {
		return times[need-1]
	}
	return time.Time{}
}

// Warnings reports a list that this host has been unable to update.
func (k *Reconciler) Warnings() []fleet.Warning {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.disputed.IsZero() || k.host.Now().Sub(k.disputed) < warnAfter {
		return nil
	}
	return []fleet.Warning{warning.AssociationsStale.With(k.dispute)}
}

// follow updates the list whenever a voter reports a different one.
func (k *Reconciler) follow(ctx context.Context) {
	// Each host starts at its own offset, so that the audits are spread over the interval.
	audit := time.NewTimer(association.Share(k.host.ID(), "", auditEvery))
	defer audit.Stop()
	for {
		var retry <-chan time.Time
		if k.unstored {
			retry = time.After(retryAfter)
		}
		select {
		case <-ctx.Done():
			return
		case <-retry: // the adopted list is not on disk yet
			err := k.files.writeList(k.list)
			k.unstored = err != nil
			continue
		case <-audit.C:
			audit.Reset(auditEvery)
			if !k.auditUnpolledVoter() {
				continue
			}
		case <-k.fetch:
		}

		before := *k.Digest()
		err := k.update(ctx)
		k.recordDispute(ctx, err)
		if errors.Is(err, errDelayed) { // ask again before the dispute becomes a warning
			audit.Reset(warnAfter / 2)
		}

		pause := pauseAfterChange
		if *k.Digest() == before {
			pause = pauseAfterNone
		}
		sleep.For(ctx, pause)
	}
}

// recordDispute keeps the result of an update for Warnings. An error starts a dispute, and nil ends it.
func (k *Reconciler) recordDispute(ctx context.Context, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.dispute = err
	if err == nil {
		k.disputed = time.Time{}
	} else if k.disputed.IsZero() && ctx.Err() == nil {
		k.disputed = k.host.Now()
		k.log.Info("failed to update the association list", "err", err)
	}
}

// auditUnpolledVoter makes the next update query a voter that this host sends no heartbeats
// to. It reports whether there is such a voter, and so whether an update is needed.
//
// The two voters that get heartbeats could be a compromised leader and a voter that it keeps out of
// date. Both would confirm an old list, and only a third voter can reveal that.
func (k *Reconciler) auditUnpolledVoter() bool {
	k.mu.Lock()
	defer k.mu.Unlock()

	now := k.host.Now()
	confirmed := k.confirmedAtLocked()
	if k.digest == association.Unused { // the fleet does not use associations
		return false
	}
	if now.Sub(confirmed) > warnAfter { // there is no recent confirmation to cross-check
		return false
	}

	found := false
	for _, voter := range k.host.Voters() {
		if confirmed.Sub(k.answered[voter]) >= unpolledAfter {
			k.dissent[voter] = now // puts it first in rankedVoters
			found = true
		}
	}
	return found
}

// update adopts the list that k voters return, with its jobs. If another voter returned a different
// list, update still adopts the agreed one, but returns errDelayed.
func (k *Reconciler) update(ctx context.Context) error {
	k.mu.Lock()
	held := k.list // only this goroutine replaces it
	k.mu.Unlock()

	list, voters, outvoted, err := k.fetchAgreed(ctx, held)
	if err != nil {
		return err
	}
	if err := k.fetchJobs(ctx, list, voters); err != nil {
		return err
	}
	changed := list.Digest() != held.Digest()
	if changed {
		k.adopt(list, held)
	}

	k.mu.Lock()
	for _, voter := range voters {
		k.confirmed[voter] = k.host.Now()
	}
	signal(k.wake)
	k.mu.Unlock()

	if changed { // this can wait for the voters, so it comes after the scheduler is woken
		k.refreshOwnRecord(ctx)
	}
	if outvoted {
		return errDelayed
	}
	return nil
}

// adopt replaces the list. It does so even on a full disk, so that a pause or removal takes effect.
func (k *Reconciler) adopt(list, held *association.List) {
	k.disk.Lock()
	defer k.disk.Unlock()
	k.markLost(list)
	k.trackDropped(list)

	err := k.files.writeList(list)
	k.unstored = err != nil
	if k.unstored { // delete the old list, so that it is not run after an agent restart
		err = errors.Join(err, os.Remove(filepath.Join(k.files.dir, listFile)))
	}

	groups := k.files.fingerprints(list)
	k.mu.Lock()
	clear(k.confirmed)
	k.setListLocked(list)
	k.groups = groups
	keep := k.forgetLocked(held)
	k.mu.Unlock()

	if err = errors.Join(err, k.files.prune(keep)); err != nil {
		k.log.Warn("failed to store the association list", "err", err)
	}
	if !sameRecordings(list.Recordings, held.Recordings) {
		k.log.Info("recording policies updated", "policies", fmt.Sprint(list.Recordings))
		k.inventory.Refresh(inventoryspec.SessionPolicyType)
	}
	if !slices.Equal(list.Assignments, held.Assignments) {
		k.log.Info("associations updated", "count", len(list.Assignments))
	}
}

// fetchAgreed queries the voters in turn, until k have returned the same list.
// by lists those voters, and outvoted reports that another voter returned a different list.
func (k *Reconciler) fetchAgreed(ctx context.Context, held *association.List) (list *association.List, by []fleet.NodeID, outvoted bool, err error) {
	voters := k.rankedVoters()
	need := k.host.Trust().K
	votes := map[fleet.Digest][]fleet.NodeID{}
	var firstFailure error
	for _, voter := range voters {
		offered, err := k.fetchList(ctx, voter, held)
		if err != nil {
			firstFailure = cmp.Or(firstFailure, fmt.Errorf("voter %s: %w", voter, err))
			continue
		}
		digest := fleet.Sum(offered.Encode())
		votes[digest] = append(votes[digest], voter)
		if len(votes[digest]) >= need {
			outvoted = len(votes) > 1
			return offered, votes[digest], outvoted, nil
		}
	}

	// A voter's failure is the cause only if those that answered did not contradict each other.
	if firstFailure != nil && len(votes) <= 1 {
		return nil, nil, false, firstFailure
	}
	return nil, nil, false, errNoAgreement
}

// rankedVoters returns the voters in the order in which to ask them.
func (k *Reconciler) rankedVoters() []fleet.NodeID {
	voters := slices.Clone(k.host.Voters())
	k.mu.Lock()
	defer k.mu.Unlock()
	// Prefer voters that answer heartbeats, since a connection is already open. A voter that
	// reported a different list comes first.
	slices.SortStableFunc(voters, func(a, b fleet.NodeID) int {
		return cmp.Or(k.dissent[b].Compare(k.dissent[a]), k.answered[b].Compare(k.answered[a]))
	})
	return voters
}

// fetchList returns one voter's list, or an error if it is older than held.
func (k *Reconciler) fetchList(ctx context.Context, voter fleet.NodeID, held *association.List) (*association.List, error) {
	resp, err := rpc.MethodAssignments.Call(ctx, k.host.RPC(), rpc.QuorumHost(voter), &rpc.Empty{})
	if err != nil {
		return nil, err
	}

	list, err := association.ParseList(resp.List)
	if err != nil {
		return nil, err
	}

	now, _ := k.host.FleetTime() // Older accepts an unknown time
	switch {
	case list.Fleet != k.host.Fleet() || list.Node != k.host.ID():
		return nil, errors.New("received the association list of another host")
	case list.Older(held, now) || list.Unpauses(held, resp.Applied):
		return nil, errors.New("received an association list older than the current one")
	}
	return list, nil
}

// fetchJobs downloads and stores the list's jobs that are missing or corrupt on disk. A job
// that does not fit on the disk does not block adoption of the list. Instead, the job's run
// reports the problem and fetches the job again.
func (k *Reconciler) fetchJobs(ctx context.Context, list *association.List, voters []fleet.NodeID) error {
	var missing []fleet.Digest
	for _, a := range list.Assignments {
		if a.Job.IsZero() || slices.Contains(missing, a.Job) {
			continue
		}
		if _, err := k.files.job(a.Job); err != nil {
			missing = append(missing, a.Job)
		}
	}

	failure := errors.New("the voters did not send the documents that the association list refers to")
	for len(missing) > 0 {
		if len(voters) == 0 {
			return failure
		}

		resp, err := rpc.MethodJobs.Call(ctx, k.host.RPC(), rpc.QuorumHost(voters[0]), &rpc.JobsRequest{Digests: missing})
		if err != nil {
			failure = err
			voters = voters[1:]
			continue
		}

		// A response has a size limit, so a voter is asked again as long as it sends something.
		before := len(missing)
		missing = k.storeJobs(resp.Jobs, missing)
		if len(missing) == before {
			voters = voters[1:]
		}
	}
	return nil
}

// storeJobs writes the jobs whose digests are in missing, and returns missing without those digests.
func (k *Reconciler) storeJobs(jobs [][]byte, missing []fleet.Digest) []fleet.Digest {
	for _, job := range jobs {
		i := slices.Index(missing, fleet.Sum(job))
		if i < 0 {
			continue
		}
		if err := k.files.write(jobFile(missing[i]), job); err != nil {
			k.log.Warn("failed to store an association's document", "err", err)
		}
		missing = slices.Delete(missing, i, i+1)
	}
	return missing
}

// setListLocked makes list the current list.
func (k *Reconciler) setListLocked(list *association.List) {
	known := k.timetables
	now := k.host.Now()

	k.list = list
	k.digest = list.Digest()

	// An association keeps its parsed schedule, and the time since which it applies, until it is revised.
	k.timetables = map[string]timetable{}
	for _, a := range list.Assignments {
		t, found := known[a.Name]
		if !found || t.revision != a.Revision {
			t = timetable{revision: a.Revision, since: now}
			t.Timetable, t.err = association.TimetableOf(a.Schedule, scheduleOrigin)
		}
		k.timetables[a.Name] = t
	}
	k.updateForgottenLocked()
}

// forgetLocked drops the run records that the current list no longer needs, and returns the files to keep.
func (k *Reconciler) forgetLocked(previous *association.List) (keep []string) {
	keep = slices.Collect(maps.Keys(k.lostRecords))
	for _, a := range k.list.Assignments {
		keep = append(keep, jobFile(a.Job))
	}

	for name, r := range k.records {
		last := r.last()

		// A new association first runs through its rollout, and enters the list only once that has
		// passed. Its record must wait for that, which can take long if the voters have an outage.
		mayPrecedeList := last != nil && (last.Rollout || last.Inherited != 0)
		awaited := mayPrecedeList && previous.Find(name) == nil && k.mayBeRecent(last.Sent, last.Inherited)

		switch {
		case last != nil && last.isOpen(): // the run is in progress
			keep = append(keep, recordFile(name), jobFile(last.Job))
		case r.Lost != nil && k.mayBeRecent(r.Lost.At): // the association may come back; see lost.go
			keep = append(keep, recordFile(name), jobFile(r.Lost.Job))
		case k.list.Find(name) != nil || awaited || r.Drain.inProgress():
			keep = append(keep, recordFile(name))
		default:
			delete(k.records, name)
		}
	}
	return keep
}

// mayBeRecent reports whether one of the stamps is less than keepLost from fleet time, or fleet time is
// unknown. It avoids the host's clock: setting that could drop a record, and so repeat its run.
func (k *Reconciler) mayBeRecent(stamps ...int64) bool {
	now, known := k.host.FleetTime()
	return !known || slices.ContainsFunc(stamps, func(at int64) bool { return now.Sub(time.Unix(0, at)).Abs() < keepLost })
}

// stamp returns the time for mayBeRecent: fleet time if it is known, or else the host's.
func (k *Reconciler) stamp() int64 {
	if now, known := k.host.FleetTime(); known {
		return now.UnixNano()
	}
	return k.host.Now().UnixNano()
}
