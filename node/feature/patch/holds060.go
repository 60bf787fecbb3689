package patch

// Release 0.6.0 had no holds. It kept a drained host's run open, with Run.Failed set. This file turns such a
// run into a hold. It also writes one for a failed hold, so that the host stays drained after a rollback.

import (
	"cmp"
	"context"
	"strings"

	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
)

// adoptOldRun makes the holds agree with a state that release 0.6.0 wrote last.
func (s *Saved) adoptOldRun(ctx context.Context, holds drain.Holds) error {
	if !s.fromOldRelease {
		return nil
	}

	run := cmp.Or(s.Open, s.oldRun)
	if run == nil {
		// After a rollback, that release may have returned the host to service.
		return holds.Forget(ctx, func(h *drain.Hold) bool { return isPatchHold(h) && !h.Waiting })
	}
	if !run.Drained && !run.Failed {
		return nil
	}

	h := run.Order.hold()
	h.Since = run.Began
	h.After.From = cmp.Or(run.AfterFrom, h.After.From)
	if run.Failed {
		h.Run = ""
		h.Problem = run.Problem
		h.Failure = "the --after script failed"
		h.Health = drain.NewScript(s.Health, s.HealthFrom)
		s.Health = nil
	}
	if run.Unhealthy {
		h.Failure = "the health check failed"
		h.Sick = true
		h.LastTrial = now()
	}
	return holds.Adopt(ctx, *h)
}

// withOldRun returns the state as it is stored.
func (s *Saved) withOldRun(holds drain.Holds) (*storedState, error) {
	stored := &storedState{Saved: *s, HasHolds: true}
	all, err := holds.List()
	h := failedHold(all)
	if s.Open != nil || h == nil {
		return stored, err
	}

	stored.Open = &Run{
		Order: Order{
			Command:    h.Owner,
			Operation:  patchspec.Install,
			RebootOnly: h.Kind == fleet.HoldByReboot,
			Before:     linesOf(h.Before),
			After:      linesOf(h.After),
		},
		Began:     h.Since,
		Drained:   true,
		Ready:     true,
		Failed:    true,
		Problem:   h.Problem,
		AfterFrom: h.After.From,
		Unhealthy: h.Sick,
	}
	if s.Health == nil && h.Health.Text != "" {
		stored.Health = linesOf(h.Health)
		stored.HealthFrom = h.Health.From
		stored.HealthIsCopy = true
	}
	return stored, nil
}

// storedState is the content of the state file. Release 0.6.0 drops the fields that it does not know.
type storedState struct {
	Saved
	HasHolds     bool `json:"HasHolds,omitempty"`
	HealthIsCopy bool `json:"HealthIsCopy,omitempty"` // of the script in a hold
}

// withoutOldRun reverses withOldRun.
func (stored *storedState) withoutOldRun() *Saved {
	s := &stored.Saved
	s.fromOldRelease = !stored.HasHolds
	if s.Open != nil && s.Open.Failed {
		s.oldRun, s.Open = s.Open, nil
		s.wasHeld = true
	}
	if stored.HealthIsCopy {
		s.Health = nil
	}
	return s
}

func linesOf(s drain.Script) []string {
	if s.Text == "" {
		return nil
	}
	return strings.Split(s.Text, "\n")
}
