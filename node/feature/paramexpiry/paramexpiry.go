// Package paramexpiry enforces parameter policies on the leader: it deletes expired parameters, and
// reports the notifications that are due.
//
// A notification must be sent once, also across elections. So each one that is due has a condition in
// the replicated state, and setting that condition writes the audit line that becomes the event. When a
// new value or policy moves the notification to another time, the condition is cleared.
package paramexpiry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"fleet/node/command/cosign"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/definition"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const conditionPrefix = "parameter-policy/"

// Host is the voter that the part runs on.
type Host interface {
	cosign.Pollster
	Store() *state.Store
	Read(context.Context) (*state.Store, error)
	OtherVoters() []fleet.NodeID
	Now() time.Time
	Stamp() time.Time
	Propose(context.Context, entry.Body) (raftfsm.Answer, error)
	SetConditions(context.Context, []entry.Note) error
}

// Part checks all policies at an interval.
type Part struct {
	Host  Host
	Every time.Duration
	Log   *slog.Logger
}

// Run does nothing: only a leader enforces policies.
func (*Part) Run(context.Context) error { return nil }

// Lead enforces policies until ctx ends.
func (p *Part) Lead(ctx context.Context) {
	started := time.Now()
	clock := newLoneClock(p.Host.Now())

	for sleep.For(ctx, p.Every) {
		jumped := clock.advance(p.Host.Now(), time.Since(started))
		if jumped && p.isAlone() {
			p.Log.Warn("the clock has jumped ahead; parameter policies ignore that for now", "by", clock.ahead.String(), "for", jumpDoubt.String())
		}
		if err := p.enforce(ctx, clock); err != nil && ctx.Err() == nil {
			p.Log.Warn("cannot enforce parameter policies", "err", err)
		}
	}
}

func (p *Part) isAlone() bool { return len(p.Host.OtherVoters()) == 0 }

func (p *Part) enforce(ctx context.Context, clock *loneClock) error {
	// Use the local clock. Fleet time stays ahead after a wrong clock is corrected, and would delete
	// parameters early.
	now := p.Host.Now()
	alone := p.isAlone()
	if alone {
		now = clock.trusted
	}
	v := p.Host.Store().Snapshot().View
	expired, notes := findDue(v, now)

	// Notifications come first, because some announce a deletion. Their failure must not prevent it.
	failures := []error{p.Host.SetConditions(ctx, notes)}
	for _, name := range expired {
		d := v.Definition(definition.Parameter, name)
		if alone && clock.spares(d) {
			continue
		}

		e, err := p.expiryEntry(ctx, v, d)
		if err != nil {
			// Another voter's clock may be a little behind. Other parameters can still be due by it.
			failures = append(failures, fmt.Errorf("delete parameter %s: %w", name, err))
			continue
		}
		answer, err := p.Host.Propose(ctx, e)
		if err != nil {
			return fmt.Errorf("delete parameter %s: %w", name, err)
		}
		failures = append(failures, answer.Err)
	}
	return errors.Join(failures...)
}

// findDue returns the names of the parameters to delete, and the notes that bring the conditions up to date.
func findDue(v state.View, now time.Time) (expired []string, notes []entry.Note) {
	if v.PausedSince() != 0 {
		return nil, nil // after a restore, a policy may have been extended in the state that was lost
	}

	const noLimit = 0
	for _, d := range v.Definitions(definition.Parameter, "", "", noLimit) {
		if d.Newest().Removed {
			continue
		}
		policies := parampolicy.Of(d)
		notes = append(notes, dueNotifications(d, policies, now)...)
		if policies.Expired(now) && !mayHaveLostExtension(v, d) {
			expired = append(expired, d.Name)
		}
	}

	due := map[string]bool{}
	for _, note := range notes {
		due[note.Condition] = true
	}
	for _, c := range v.Conditions(conditionPrefix) {
		if !due[c.Key] {
			notes = append(notes, entry.Note{Condition: c.Key}) // without a value, it clears the condition
		}
	}
	return expired, notes
}

// dueNotifications returns a note for each notification of a parameter that is due, whether or not it was sent.
func dueNotifications(d *fleet.Definition, policies parampolicy.List, now time.Time) (notes []entry.Note) {
	modified := time.Unix(0, d.Newest().Stamp)
	for _, policy := range policies {
		at, notifies := policies.NotifiesAt(policy, modified)
		if !notifies || now.Before(at) {
			continue
		}

		detail := map[string]string{"Policy": policy.Type, "Modified": modified.UTC().Format(time.RFC3339)}
		if expiry, expires := policies.Expiry(); expires {
			detail["Expires"] = expiry.UTC().Format(time.RFC3339)
		}

		// The key is a digest, because a name can be longer than a key.
		id := fleet.Sum(fmt.Appendf(nil, "%s %s %d", d.Name, policy.Type, at.Unix()))
		notes = append(notes, entry.Note{
			Activity:  fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionParameterPolicy, Target: d.Name, Detail: detail},
			Condition: conditionPrefix + id.String(),
			Value:     "sent",
		})
	}
	return notes
}
