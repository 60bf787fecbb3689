package statemanager

// Recording policies decide which sessions a host records. They arrive in the host's list of
// associations, which can be out of date, so the host asks the voters again before a session.
//
// A single voter may be compromised. The host therefore trusts a changed list only if k voters
// return it, where k is the fleet's signature threshold, Trust().K.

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
func (rec *Reconciler) RecordingPolicies() []association.Recording {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return rec.list.Recordings
}

// ConfirmRecordingPolicies asks the voters for the current recording policies, which this host
// may not have adopted yet. If k voters agree, it returns their answer. Otherwise it falls
// back to the stored policies, or fails if any voter returned a policy that is not among them.
func (rec *Reconciler) ConfirmRecordingPolicies(ctx context.Context) ([]association.Recording, error) {
	// Join the next round. One that is in progress may have missed a policy that was just stored.
	rec.mu.Lock()
	if rec.nextRound == nil {
		rec.nextRound = &confirmation{}
	}
	round := rec.nextRound
	rec.mu.Unlock()

	// Rounds run one at a time, because voters limit the concurrent calls of a host. rec.confirming is
	// their lock, and also guards the fields of round. The first session to get it asks for the others.
	rec.confirming <- struct{}{}
	defer func() { <-rec.confirming }()
	if !round.done {
		rec.mu.Lock()
		rec.nextRound = nil // later sessions need a new round
		held := rec.list
		rec.mu.Unlock()

		// Other sessions share this round, so it must not end with this caller's context.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), confirmTimeout)
		defer cancel()
		round.policies, round.err = rec.confirm(ctx, held)
		round.done = true
	}
	return round.policies, round.err
}

// listPoll asks voters for their lists concurrently, a few at a time.
type listPoll struct {
	reconciler *Reconciler
	held       *association.List // the list that this host has

	unasked []fleet.NodeID
	open    int                    // requests whose reply has not been received
	replies chan *association.List // nil for a request that failed; has room for all voters
}

// ask sends the request to at most n more voters.
func (p *listPoll) ask(ctx context.Context, n int) {
	for range min(n, len(p.unasked)) {
		voter := p.unasked[0]
		p.unasked = p.unasked[1:]
		p.open++
		go func() {
			list, _ := p.reconciler.fetchList(ctx, voter, p.held) // an error counts as no response
			p.replies <- list
		}()
	}
}

// confirm is one round of ConfirmRecordingPolicies. It asks k voters, and others only if those
// fail, disagree or are slow.
func (rec *Reconciler) confirm(ctx context.Context, held *association.List) ([]association.Recording, error) {
	voters := rec.rankedVoters()
	need := rec.host.Trust().K
	poll := &listPoll{reconciler: rec, held: held, unasked: voters, replies: make(chan *association.List, len(voters))}

	var answers [][]association.Recording
	sawNewPolicy := false // a voter has returned a policy that this host lacks
	isNew := func(r association.Recording) bool { return !slices.ContainsFunc(held.Recordings, r.Equal) }
	patience := time.NewTicker(voterWait)
	defer patience.Stop()

	poll.ask(ctx, need)
	for poll.open > 0 {
		select {
		case <-patience.C:
			// Slow voters do not delay a session if those that have answered add no policy.
			if len(poll.unasked) == 0 && len(answers) > 0 && !sawNewPolicy {
				return held.Recordings, nil
			}
			poll.ask(ctx, len(poll.unasked))
		case list := <-poll.replies:
			poll.open--
			if list == nil {
				poll.ask(ctx, 1) // replace the voter that failed
				continue
			}
			if !sameRecordings(list.Recordings, held.Recordings) {
				signal(rec.fetch) // update the stored list in the background
			}

			answers = append(answers, list.Recordings)
			votes := votesFor(list.Recordings, answers)
			if votes >= need {
				return list.Recordings, nil
			}

			if slices.ContainsFunc(list.Recordings, isNew) {
				sawNewPolicy = true
			}
			// Ask enough voters for this answer to reach k votes, if all open requests agree with it.
			missingVotes := need - votes - poll.open
			poll.ask(ctx, missingVotes)
		}
	}

	if sawNewPolicy {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has a new recording policy, but cannot confirm it with %d voters", need).
			WithHint("check that the host reaches the voters, then try again")
	}
	return held.Recordings, nil
}

func votesFor(policies []association.Recording, answers [][]association.Recording) (votes int) {
	for _, answer := range answers {
		if sameRecordings(answer, policies) {
			votes++
		}
	}
	return votes
}

func sameRecordings(a, b []association.Recording) bool {
	return slices.EqualFunc(a, b, association.Recording.Equal)
}

// FleetWarnings names the online hosts that a recording policy covers, but that may not apply it,
// and those that have left a policy by enrolling again.
func (a *Assigner) FleetWarnings() (warnings []fleet.Warning) {
	store := a.host.Store()
	policies := store.DefinitionsOfType(fleet.RecordingPolicyType)
	if !slices.ContainsFunc(policies, func(d *fleet.Definition) bool { return !d.Newest().Removed }) {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), presenceTimeout)
	defer cancel()
	catalog, err := a.Catalog(ctx)
	if err != nil {
		return nil // this voter is stopping
	}

	var unsupported, stale []string
	heard := a.host.Presence(ctx)
	for id, seen := range heard {
		n := store.Node(id)
		if n == nil || !a.host.Live(seen) || len(catalog.Recordings(n)) == 0 {
			continue
		}
		switch {
		case !seen.Associations: // its release is too old to fetch a list
			unsupported = append(unsupported, n.Name)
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
	warn(unsupported, warning.SessionsNotRecorded)
	warn(stale, warning.RecordingPoliciesStale)

	online := func(id fleet.NodeID) bool { return a.host.Live(heard[id]) }
	return append(warnings, rejoinWarnings(store.View, online)...)
}
