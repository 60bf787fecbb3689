package assignments

// Recording policies are part of a host's list.

import (
	"context"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
)

const (
	// voterWait is how long a session waits before it asks the remaining voters, and
	// again before it accepts fewer than k answers that show no change.
	voterWait = 150 * time.Millisecond

	confirmTimeout  = 4 * time.Second
	presenceTimeout = time.Second
)

// confirmation is one round of requests to the voters. All sessions that arrived before it
// started share it.
type confirmation struct {
	done     bool
	policies []association.Recording
	err      error
}

// RecordingPolicies returns the policies in the list that this host has.
func (k *Reconciler) RecordingPolicies() []association.Recording {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.list.Recordings
}

// ConfirmRecordingPolicies asks the voters for the current recording policies, which this host
// may not have adopted yet. If k voters agree, it returns their answer. Otherwise it falls
// back to the stored policies, or fails if any voter returned a policy that is not among them.
func (k *Reconciler) ConfirmRecordingPolicies(ctx context.Context) ([]association.Recording, error) {
	k.mu.Lock()
	if k.nextRound == nil {
		k.nextRound = &confirmation{}
	}
	round := k.nextRound
	k.mu.Unlock()

	k.confirming <- struct{}{} // voters limit the concurrent calls of a host
	defer func() { <-k.confirming }()
	if !round.done {
		k.mu.Lock()
		k.nextRound = nil
		held := k.list
		k.mu.Unlock()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), confirmTimeout)
		defer cancel()
		round.policies, round.err = k.confirm(ctx, held)
		round.done = true
	}
	return round.policies, round.err
}

func (k *Reconciler) confirm(ctx context.Context, held *association.List) ([]association.Recording, error) {
	voters, need := k.rankedVoters(), k.host.Trust().K
	replies, open := make(chan *association.List, len(voters)), 0
	askMore := func(n int) {
		for ; n > 0 && len(voters) > 0; n, open, voters = n-1, open+1, voters[1:] {
			go func(voter fleet.NodeID) {
				list, _ := k.fetchList(ctx, voter, held) // an error counts as no response
				replies <- list
			}(voters[0])
		}
	}
	var answers [][]association.Recording
	additional := false
	patience := time.NewTicker(voterWait)
	defer patience.Stop()
	for askMore(need); open > 0; {
		select {
		case <-patience.C:
			if len(voters) == 0 && len(answers) > 0 && !additional {
				return held.Recordings, nil
			}
			askMore(len(voters))
		case list := <-replies:
			if open--; list == nil {
				askMore(1)
				continue
			}
			if !sameRecordings(list.Recordings, held.Recordings) {
				signal(k.fetch)
			}
			answers = append(answers, list.Recordings)
			votes := len(slices.DeleteFunc(slices.Clone(answers), func(a []association.Recording) bool { return !sameRecordings(a, list.Recordings) }))
			if votes >= need {
				return list.Recordings, nil
			}
			additional = additional || slices.ContainsFunc(list.Recordings, func(r association.Recording) bool { return !slices.ContainsFunc(held.Recordings, r.Equal) })
			askMore(need - votes - open)
		}
	}
	if additional {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has a new recording policy, but cannot confirm it with %d voters", need).
			WithHint("check that the host reaches the voters, then try again")
	}
	return held.Recordings, nil
}

func sameRecordings(a, b []association.Recording) bool {
	return slices.EqualFunc(a, b, association.Recording.Equal)
}

// FleetWarnings names the online hosts that a recording policy covers, but that may not apply it,
// and those that have left a policy by enrolling again.
func (a *Assigner) FleetWarnings() (warnings []fleet.Warning) {
	store := a.host.Store()
	if !slices.ContainsFunc(store.Definitions(fleet.RecordingPolicyType, "", "", 0), func(d *fleet.Definition) bool { return !d.Newest().Removed }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), presenceTimeout)
	defer cancel()
	catalog, err := a.Catalog(ctx)
	if err != nil {
		return nil // this voter is stopping
	}
	var old, stale []string
	heard := a.host.Presence(ctx)
	for id, seen := range heard {
		switch n := store.Node(id); {
		case n == nil || !a.host.Live(seen) || len(catalog.Recordings(n)) == 0:
		case !seen.Associations:
			old = append(old, n.Name)
		case slices.Contains(seen.Warnings, warning.AssociationsStale.Code):
			stale = append(stale, n.Name)
		}
	}
	warn := func(names []string, kind warning.Kind) {
		if len(names) > 0 {
			slices.Sort(names)
			warnings = append(warnings, kind.With(nodeset.Fold(names)))
		}
	}
	warn(old, warning.SessionsNotRecorded)
	warn(stale, warning.RecordingPoliciesStale)

	online := func(id fleet.NodeID) bool { return a.host.Live(heard[id]) }
	return append(warnings, rejoinWarnings(store.View, online)...)
}
