package assignments

// How a host gets its list. A digest in a heartbeat reply is only a hint.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

// WarnListStale is the code of the warning that a host cannot adopt its list.
const WarnListStale = "AssociationsStale"

const (
	warnAfter = 2 * time.Minute

	// These pauses follow each attempt, so that a lying voter causes little work.
	pauseAfterChange = 100 * time.Millisecond
	pauseAfterNone   = 2 * time.Second
)

var (
	errNoAgreement = errors.New("the voters return different lists")
	errOlder       = errors.New("the voters return an older list than this host has")
)

// Digest identifies the list that this host has.
func (k *Keeper) Digest() *fleet.Digest {
	k.mu.Lock()
	defer k.mu.Unlock()
	return new(k.digest)
}

// Heard takes the digest of a heartbeat reply, which may be nil.
func (k *Keeper) Heard(voter fleet.NodeID, digest *fleet.Digest) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.answered[voter] = k.host.Now()
	switch {
	case digest == nil:
	case *digest != k.digest:
		delete(k.confirmed, voter)
		signal(k.fetch)
	default:
		_, known := k.confirmed[voter]
		k.confirmed[voter] = k.host.Now()
		if !k.disputed.IsZero() && k.confirmedLocked().After(k.disputed) {
			k.disputed, k.dispute = time.Time{}, nil
		}
		if !known {
			signal(k.wake)
		}
	}
}

// confirmedLocked returns the time since which k voters have named the list, or zero.
func (k *Keeper) confirmedLocked() time.Time {
	var times []time.Time
	for _, voter := range k.host.Voters() {
		times = append(times, k.confirmed[voter])
	}
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	if need := k.host.Trust().K; need > 0 && need <= len(times) {
		return times[need-1]
	}
	return time.Time{}
}

// Warnings reports a list that this host has been unable to update.
func (k *Keeper) Warnings() []fleet.Warning {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.disputed.IsZero() || k.host.Now().Sub(k.disputed) < warnAfter {
		return nil
	}
	return []fleet.Warning{{
		Code: WarnListStale, Message: fmt.Sprintf("this host keeps its previous associations: %v", k.dispute),
		Remedy: "check that this host reaches the voters, and that they agree: fleet quorum ls",
	}}
}

// follow updates the list whenever a voter has another one.
func (k *Keeper) follow(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.fetch:
		}
		before := *k.Digest()
		err := k.update(ctx)
		k.mu.Lock()
		if k.dispute = err; err == nil {
			k.disputed = time.Time{}
		} else if k.disputed.IsZero() && ctx.Err() == nil {
			k.disputed = k.host.Now()
			k.log.Info("list of associations not updated", "err", err)
		}
		pause := pauseAfterChange
		if k.digest == before {
			pause = pauseAfterNone
		}
		k.mu.Unlock()
		sleep.For(ctx, pause)
	}
}

// update adopts the list that k voters return, with its jobs.
func (k *Keeper) update(ctx context.Context) error {
	raw, voters, err := k.agreed(ctx)
	if err != nil {
		return err
	}
	list, err := association.ParseList(raw)
	if err != nil {
		return err
	}
	now, _ := k.host.FleetTime()
	k.mu.Lock()
	held := k.list // only this goroutine replaces it
	k.mu.Unlock()
	switch {
	case list.Fleet != k.host.Fleet() || list.Node != k.host.ID():
		return errors.New("the voters return the list of another host")
	case list.Older(held, now):
		return errOlder
	}
	if err := k.fetchJobs(ctx, list, voters); err != nil {
		return err
	}
	if list.Digest() != held.Digest() {
		k.adopt(list, held, raw)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, voter := range voters {
		k.confirmed[voter] = k.host.Now()
	}
	signal(k.wake)
	return nil
}

// adopt replaces the list. It does so even on a full disk, so that a pause or removal takes effect.
func (k *Keeper) adopt(list, held *association.List, raw []byte) {
	k.disk.Lock()
	defer k.disk.Unlock()
	err := k.files.write(listFile, raw)
	if err != nil { // the next agent must not run the previous list
		err = errors.Join(err, os.Remove(filepath.Join(k.files.dir, listFile)))
	}
	k.mu.Lock()
	clear(k.confirmed)
	k.useLocked(list)
	keep := k.forgetLocked(held)
	k.mu.Unlock()
	if err = errors.Join(err, k.files.prune(keep)); err != nil {
		k.log.Warn("list of associations not stored", "err", err)
	}
	if !slices.Equal(list.Assignments, held.Assignments) {
		k.log.Info("associations updated", "count", len(list.Assignments))
	}
}

// agreed asks one voter after another, until k have returned the same list.
func (k *Keeper) agreed(ctx context.Context) (list []byte, by []fleet.NodeID, err error) {
	voters, need := slices.Clone(k.host.Voters()), k.host.Trust().K
	k.mu.Lock()
	// Those that answer heartbeats have an open connection.
	slices.SortStableFunc(voters, func(a, b fleet.NodeID) int { return k.answered[b].Compare(k.answered[a]) })
	k.mu.Unlock()
	votes := map[fleet.Digest][]fleet.NodeID{}
	for _, voter := range voters {
		resp, failure := rpc.Call[rpc.Empty, rpc.AssignmentsResponse](ctx, k.host.RPC(), rpc.QuorumHost(voter), rpc.MethodAssignments, &rpc.Empty{})
		if failure != nil {
			err = cmp.Or(err, fmt.Errorf("voter %s: %w", voter, failure))
			continue
		}
		digest := fleet.Sum(resp.List)
		if votes[digest] = append(votes[digest], voter); len(votes[digest]) >= need {
			return resp.List, votes[digest], nil
		}
	}
	if len(votes) > 1 || err == nil {
		err = errNoAgreement
	}
	return nil, nil, err
}

// fetchJobs stores the jobs of a list that are missing or damaged.
func (k *Keeper) fetchJobs(ctx context.Context, list *association.List, voters []fleet.NodeID) error {
	var missing []fleet.Digest
	for _, a := range list.Assignments {
		if a.Job.IsZero() || slices.Contains(missing, a.Job) {
			continue
		}
		if _, err := k.files.job(a.Job); err != nil {
			missing = append(missing, a.Job)
		}
	}
	failure := errors.New("the voters did not send the documents that the list names")
	for len(missing) > 0 {
		if len(voters) == 0 {
			return failure
		}
		before := len(missing)
		resp, err := rpc.Call[rpc.JobsRequest, rpc.JobsResponse](ctx, k.host.RPC(), rpc.QuorumHost(voters[0]), rpc.MethodJobs, &rpc.JobsRequest{Digests: missing})
		if err != nil {
			resp, failure = &rpc.JobsResponse{}, err
		}
		for _, job := range resp.Jobs {
			if i := slices.Index(missing, fleet.Sum(job)); i >= 0 {
				if err := k.files.write(jobFile(missing[i]), job); err != nil {
					return err
				}
				missing = slices.Delete(missing, i, i+1)
			}
		}
		if len(missing) == before {
			voters = voters[1:]
		}
	}
	return nil
}

// useLocked makes a list the present one.
func (k *Keeper) useLocked(list *association.List) {
	known, now := k.timetables, k.host.Now()
	k.list, k.digest, k.timetables = list, list.Digest(), map[string]timetable{}
	for _, a := range list.Assignments {
		t, same := known[a.Name]
		if !same || t.revision != a.Revision {
			t = timetable{revision: a.Revision, since: now}
			t.Timetable, t.err = association.TimetableOf(a.Schedule, scheduleOrigin)
		}
		k.timetables[a.Name] = t
	}
}

// forgetLocked drops the records that the list no longer needs, and returns the files to keep.
// A rollout can reach a host before the list does, so the record of a recent one stays.
func (k *Keeper) forgetLocked(previous *association.List) (keep []string) {
	for _, a := range k.list.Assignments {
		keep = append(keep, jobFile(a.Job))
	}
	for name, r := range k.records {
		last := r.last()
		awaited := last != nil && last.Rollout && previous.Find(name) == nil && k.host.Now().Sub(last.started()).Abs() < 2*association.RolloutTime
		switch {
		case last != nil && last.open():
			keep = append(keep, recordFile(name), jobFile(last.Job))
		case k.list.Find(name) != nil || awaited:
			keep = append(keep, recordFile(name))
		default:
			delete(k.records, name)
		}
	}
	return keep
}
