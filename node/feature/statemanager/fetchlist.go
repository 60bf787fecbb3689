package statemanager

// This file downloads a host's list of associations from the voters, the servers that hold the fleet's
// state. The list determines what runs as root, so Trust().K voters must return the same one. It names each
// job, a document with its parameters, by its digest, so a single voter can supply the jobs.
//
// Throughout, held is the list that the host has now.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

// An agreedList is a list that enough voters have returned.
type agreedList struct {
	list      *association.List
	voters    []fleet.NodeID // those that returned it
	contested bool           // another voter returned a different list
}

// fetchAgreed queries the voters in turn, until enough have returned the same list.
func (rec *Reconciler) fetchAgreed(ctx context.Context, held *association.List) (*agreedList, error) {
	voters := rec.rankedVoters()
	need := rec.host.Trust().K
	votes := map[fleet.Digest][]fleet.NodeID{}
	var firstFailure error
	for _, voter := range voters {
		offered, err := rec.fetchList(ctx, voter, held)
		if err != nil {
			firstFailure = cmp.Or(firstFailure, fmt.Errorf("voter %s: %w", voter, err))
			continue
		}
		digest := fleet.Sum(offered.Encode())
		votes[digest] = append(votes[digest], voter)
		if len(votes[digest]) >= need {
			return &agreedList{list: offered, voters: votes[digest], contested: len(votes) > 1}, nil
		}
	}

	// A voter's failure is the cause only if those that answered did not contradict each other.
	if firstFailure != nil && len(votes) <= 1 {
		return nil, firstFailure
	}
	return nil, errNoAgreement
}

// rankedVoters returns the voters in the order in which to ask them.
func (rec *Reconciler) rankedVoters() []fleet.NodeID {
	voters := slices.Clone(rec.host.Voters())
	rec.mu.Lock()
	defer rec.mu.Unlock()
	// Prefer voters that answer heartbeats, since a connection is already open. A voter that
	// reported a different list comes first.
	slices.SortStableFunc(voters, func(a, b fleet.NodeID) int {
		return cmp.Or(rec.dissent[b].Compare(rec.dissent[a]), rec.answered[b].Compare(rec.answered[a]))
	})
	return voters
}

// fetchList returns one voter's list, or an error if it is older than held.
func (rec *Reconciler) fetchList(ctx context.Context, voter fleet.NodeID, held *association.List) (*association.List, error) {
	resp, err := rpc.MethodAssignments.Call(ctx, rec.host.RPC(), rpc.QuorumHost(voter), &rpc.Empty{})
	if err != nil {
		return nil, err
	}

	list, err := association.ParseList(resp.List)
	if err != nil {
		return nil, err
	}

	now, _ := rec.host.FleetTime() // Older accepts an unknown time
	switch {
	case list.Fleet != rec.host.Fleet() || list.Node != rec.host.ID():
		return nil, errors.New("received the association list of another host")
	case list.Older(held, now) || list.Unpauses(held, resp.Applied):
		return nil, errors.New("received an association list older than the current one")
	}
	return list, nil
}

// fetchJobs downloads and stores the list's jobs that are missing or corrupt on disk. A job
// that does not fit on the disk does not block adoption of the list. Instead, the job's run
// reports the problem and fetches the job again.
func (rec *Reconciler) fetchJobs(ctx context.Context, list *association.List, voters []fleet.NodeID) error {
	var missing []fleet.Digest
	for _, a := range list.Assignments {
		if a.Job.IsZero() || slices.Contains(missing, a.Job) {
			continue
		}
		if _, err := rec.files.job(a.Job); err != nil {
			missing = append(missing, a.Job)
		}
	}

	failure := errors.New("the voters did not send the documents that the association list refers to")
	for len(missing) > 0 {
		if len(voters) == 0 {
			return failure
		}

		resp, err := rpc.MethodJobs.Call(ctx, rec.host.RPC(), rpc.QuorumHost(voters[0]), &rpc.JobsRequest{Digests: missing})
		if err != nil {
			failure = err
			voters = voters[1:]
			continue
		}

		// A response has a size limit, so a voter is asked again as long as it sends something.
		before := len(missing)
		missing = rec.storeJobs(resp.Jobs, missing)
		if len(missing) == before {
			voters = voters[1:]
		}
	}
	return nil
}

// storeJobs writes the jobs whose digests are in missing, and returns missing without those digests.
func (rec *Reconciler) storeJobs(jobs [][]byte, missing []fleet.Digest) []fleet.Digest {
	for _, job := range jobs {
		i := slices.Index(missing, fleet.Sum(job))
		if i < 0 {
			continue
		}
		if err := rec.files.write(jobFile(missing[i]), job); err != nil {
			rec.log.Warn("failed to store an association's document", "err", err)
		}
		missing = slices.Delete(missing, i, i+1)
	}
	return missing
}
