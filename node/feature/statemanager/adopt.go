package statemanager

// This file keeps a host's list of associations up to date.
//
// The list decides what runs as root, so the host does not take it from a single voter. Each
// heartbeat reply carries a digest of the list that the voter has for this host. A different digest
// only prompts an update: the host asks the voters in turn, and adopts the list once enough of them
// have returned the same one. That threshold is Trust().K.
//
// dispute.go tracks the digests and reports updates that keep failing, and fetchlist.go queries the
// voters. This file runs the updates and stores their results.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/spec/association"
	"fleet/node/spec/inventoryspec"
)

const (
	// auditEvery is how often the host checks its list with a voter that gets none of its heartbeats.
	auditEvery = 30 * time.Minute

	// These pauses follow each attempt, to limit the work that a malicious voter can cause.
	pauseAfterChange = 100 * time.Millisecond
	pauseAfterNone   = 2 * time.Second
)

var (
	errNoAgreement = errors.New("the voters returned different association lists")
	errDelayed     = errors.New("one voter returned a different association list, so the others may be withholding a change")
)

// follow updates the list whenever a voter reports a different one.
func (rec *Reconciler) follow(ctx context.Context) {
	// Each host starts at its own offset, so that the audits are spread over the interval.
	audit := time.NewTimer(association.Share(rec.host.ID(), "", auditEvery))
	defer audit.Stop()
	for {
		var retry <-chan time.Time
		if rec.unstored {
			retry = time.After(retryAfter)
		}
		select {
		case <-ctx.Done():
			return
		case <-retry: // the adopted list is not on disk yet
			err := rec.files.writeList(rec.list)
			rec.unstored = err != nil
			continue
		case <-audit.C:
			audit.Reset(auditEvery)
			if found := rec.prioritizeUnpolledVoters(); !found {
				continue
			}
		case <-rec.fetch:
		}

		before := *rec.Digest()
		err := rec.update(ctx)
		rec.recordDispute(ctx, err)
		if errors.Is(err, errDelayed) { // ask again before the dispute becomes a warning
			audit.Reset(warnAfter / 2)
		}

		pause := pauseAfterChange
		if *rec.Digest() == before {
			pause = pauseAfterNone
		}
		sleep.For(ctx, pause)
	}
}

// update adopts the list that enough voters return, with its jobs. If another voter returned a different
// list, update still adopts the agreed one, but returns errDelayed.
func (rec *Reconciler) update(ctx context.Context) error {
	rec.mu.Lock()
	held := rec.list // only this goroutine replaces it
	rec.mu.Unlock()

	agreed, err := rec.fetchAgreed(ctx, held)
	if err != nil {
		return err
	}
	if err := rec.fetchJobs(ctx, agreed.list, agreed.voters); err != nil {
		return err
	}
	changed := agreed.list.Digest() != held.Digest()
	if changed {
		rec.adopt(agreed.list, held)
	}

	freezes := rec.files.freezes(agreed.list) // fetchJobs can also have repaired a job of an unchanged list
	rec.mu.Lock()
	rec.freezes = freezes
	for _, voter := range agreed.voters {
		rec.confirmed[voter] = rec.host.Now()
	}
	signal(rec.wake)
	rec.mu.Unlock()

	if changed { // this can wait for the voters, so it comes after the scheduler is woken
		rec.refreshOwnRecord(ctx)
	}
	if agreed.contested {
		return errDelayed
	}
	return nil
}

// adopt replaces the list. It does so even on a full disk, so that a pause or removal takes effect.
func (rec *Reconciler) adopt(list, held *association.List) {
	rec.disk.Lock()
	defer rec.disk.Unlock()

	// Restoring the fleet from a backup can discard associations or bring them back. Compare the two lists
	// first, so that a job that must run only once does not run again (see lost.go).
	rec.markLost(list)
	rec.trackDropped(list)

	keepErr := rec.keepLabels(list, held)
	writeErr := rec.files.writeList(list)
	rec.unstored = writeErr != nil
	if rec.unstored { // delete the old list, so that it is not run after an agent restart
		writeErr = errors.Join(writeErr, os.Remove(filepath.Join(rec.files.dir, listFile)))
	}

	groups := rec.listedHosts(list)
	freezes := rec.files.freezes(list)
	rec.mu.Lock()
	clear(rec.confirmed)
	rec.freezes = freezes
	rec.setListLocked(list)
	rec.followListingsLocked(groups)
	keep := rec.forgetLocked(held)
	rec.mu.Unlock()

	pruneErr := rec.files.prune(keep)
	if err := errors.Join(keepErr, writeErr, pruneErr); err != nil {
		rec.log.Warn("failed to store the association list", "err", err)
	}
	if !sameRecordings(list.Recordings, held.Recordings) {
		rec.log.Info("recording policies updated", "policies", fmt.Sprint(list.Recordings))
		rec.inventory.Refresh(inventoryspec.SessionPolicyType)
	}
	if !slices.Equal(list.Assignments, held.Assignments) {
		rec.log.Info("associations updated", "count", len(list.Assignments))
	}
}

// setListLocked makes list the current list.
func (rec *Reconciler) setListLocked(list *association.List) {
	known := rec.timetables
	now := rec.host.Now()

	rec.list = list
	rec.digest = list.Digest()

	// An association keeps its parsed schedule, and the time since which it applies, until it is revised.
	rec.timetables = map[string]timetable{}
	for _, a := range list.Assignments {
		t, found := known[a.Name]
		if !found || t.revision != a.Revision {
			t = timetable{revision: a.Revision, since: now}
			t.Timetable, t.err = association.TimetableOf(a.Schedule, association.ScheduleOrigin)
		}
		rec.timetables[a.Name] = t
	}
	rec.updateForgottenLocked()
}

// forgetLocked drops the run records that the current list no longer needs, and returns the files to keep.
func (rec *Reconciler) forgetLocked(previous *association.List) (keep []string) {
	keep = slices.Collect(maps.Keys(rec.lostRecords))
	for _, a := range rec.list.Assignments {
		keep = append(keep, jobFile(a.Job), jobFile(rec.asRunLocked(&a).Job))
	}

	for name, r := range rec.records {
		last := r.last()
		switch {
		case last != nil && last.isOpen(): // the run is in progress
			keep = append(keep, recordFile(name), jobFile(last.Job))
		case r.Lost != nil && rec.mayBeRecent(r.Lost.At): // the association may come back; see lost.go
			keep = append(keep, recordFile(name), jobFile(r.Lost.Job))
		case rec.list.Find(name) != nil, rec.mayEnterList(name, last, previous):
			keep = append(keep, recordFile(name))
		case r.Drain.inProgress(), r.isDrained(): // only the record shows that a hook may have taken the host out of service
			keep = append(keep, recordFile(name))
		default:
			delete(rec.records, name)
		}
	}
	return keep
}

// mayEnterList reports whether an association that is not in the list may still be added to it. A new
// association first runs through its rollout, and enters the list only once that has passed. The record
// of that run, last, must be kept until then, which can take long if the voters have an outage.
func (rec *Reconciler) mayEnterList(name string, last *run, previous *association.List) bool {
	if last == nil || previous.Find(name) != nil {
		return false
	}

	// After a restore, an earlier run of the same job can take the place of the rollout.
	countsAsRollout := last.Rollout || last.Inherited != 0
	return countsAsRollout && rec.mayBeRecent(last.Sent, last.Inherited)
}

// mayBeRecent reports whether one of the stamps is less than keepLost from fleet time, or fleet time is
// unknown. It avoids the host's clock: setting that could drop a record, and so repeat its run.
func (rec *Reconciler) mayBeRecent(stamps ...int64) bool {
	now, known := rec.host.FleetTime()
	return !known || slices.ContainsFunc(stamps, func(at int64) bool { return now.Sub(time.Unix(0, at)).Abs() < keepLost })
}

// stamp returns the time for mayBeRecent: fleet time if it is known, or else the host's.
func (rec *Reconciler) stamp() int64 {
	if now, known := rec.host.FleetTime(); known {
		return now.UnixNano()
	}
	return rec.host.Now().UnixNano()
}
