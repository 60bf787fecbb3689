package drain

// An owner that is done tries to return the host to service:
//
//  1. If the owner knows that the host is unfit, no script runs, and its hold stays.
//  2. If another owner still holds the host, the hold waits, and that owner runs its scripts later.
//  3. If a health script has failed before, it must pass while the host is still out of service.
//  4. The after scripts of all holds run, and then their health scripts.
//  5. If one of them fails or is interrupted, the before scripts drain the host again.
//
// Health comes after step 4 because a script may ask the load balancer. Such a script can never pass in
// step 3, so the host then gets a short trial in service: if it was changed, if a person asks for it, and
// otherwise at growing intervals.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/hookscript"
	"fleet/node/system/pkgtool"
)

const (
	// QuickCheck is how long a health script may take to pass on a host that was not just changed.
	QuickCheck = 3 * hookscript.HealthRetry

	trialTime      = 15 * time.Second
	firstTrialWait = time.Hour // doubles after each trial
	maxTrialWait   = 24 * time.Hour

	redrainTime = 80 * time.Second // for step 5 after a cancellation
)

// An Attempt is a request to end some holds.
type Attempt struct {
	// Own is the hold of a change that is ending, or nil. Its scripts replace the stored ones.
	Own     *Hold
	Problem string // why that change failed, or ""

	// Retries selects other holds to end. It may be nil, and may replace the hold's scripts.
	Retries func(*Hold) bool

	Unfit string // why the host must stay out of service, without any output; or ""

	// Scripts runs the scripts of the caller's holds. Other scripts, and those of an association that is
	// not the caller, can print secrets that the caller cannot mask. Their output is discarded.
	Scripts   Scripts
	Withdrawn map[string]string // the commands whose scripts must not be repeated, each with the reason

	Activity   string        // what the health script follows, as in "after the reboot"
	HealthTime time.Duration // how long it may take to pass

	Repaired bool // the host was changed, or a person says so; see the top of this file

	// StaysInService turns step 5 off for a host that has no other hold or failure. It is for work without
	// rate control, which the outage of a shared database would otherwise take out on all hosts at once.
	StaysInService bool

	Force   bool // the holds end without a health check, and even if an after script fails
	Resumes bool // ctx ends only when the agent stops, and the next agent continues the attempt
}

// Result is the state in which an Attempt has left the host.
type Result struct {
	Held      bool   // the attempt has failed, and the caller's holds remain
	Unhealthy bool   // a health script has failed
	WaitsFor  string // the other owners that keep the host out of service, or ""
}

// Return tries to end the holds of an attempt, and to return the host to service.
func (hs Holds) Return(ctx context.Context, a Attempt) (Result, error) {
	r := &returning{Attempt: a, holds: hs, result: Result{Held: true}}
	err := hs.update(ctx, func(stored *record) error {
		r.record = stored
		return r.run(ctx)
	})
	return r.result, err
}

// returning is an Attempt in progress.
type returning struct {
	Attempt
	holds  Holds
	record *record
	ending []*Hold // the caller's holds
	result Result
}

func (r *returning) run(ctx context.Context) error {
	if err := r.selectHolds(); err != nil {
		return err
	}
	if len(r.ending) == 0 {
		r.result.Held = false
		return nil
	}
	if r.Unfit != "" {
		return r.keepOut(ctx, r.Unfit, errors.New(r.Unfit))
	}
	if others := r.otherOwners(); others != "" {
		return r.waitFor(ctx, others)
	}

	for _, h := range r.record.Holds {
		if err := r.checkRepeatable(h); err != nil {
			return r.keepOut(ctx, "a script cannot be repeated", err)
		}
	}

	healthTime := r.HealthTime
	if r.any(func(h *Hold) bool { return h.Sick }) {
		if culprit, err := r.checkHealth(ctx, r.record.Holds, r.timeOutOfService()); err != nil {
			if ctx.Err() != nil || !r.trialIsDue() {
				r.result.Unhealthy = true
				return r.keepOut(ctx, r.describe(culprit, "the health check", "failed"), r.stillSick(culprit, err))
			}
			healthTime = trialTime
		}
	}
	return r.putInService(ctx, healthTime)
}

// selectHolds sets r.ending.
func (r *returning) selectHolds() error {
	var own *Hold
	if r.Own != nil {
		var err error
		if own, err = r.record.put(*r.Own, r.holds.Now()); err != nil {
			return err
		}
	}

	for _, h := range r.record.Holds {
		switch {
		case h == own:
			h.Problem = r.Problem
		case r.Retries == nil || !r.Retries(h):
			continue
		case h.Failure != "":
			h.Problem = "" // an after script may refuse a failed change, but this attempt finds the host repaired
		}

		if r.Force {
			h.Health = Script{}
		}
		r.ending = append(r.ending, h)
	}
	return nil
}

func (r *returning) any(test func(*Hold) bool) bool { return slices.ContainsFunc(r.record.Holds, test) }

func (r *returning) isEnding(h *Hold) bool { return slices.Contains(r.ending, h) }

// otherOwners describes the holds that outlast this attempt, or returns "".
func (r *returning) otherOwners() string {
	var owners []string
	for _, h := range r.record.Holds {
		if !h.Waiting && !r.isEnding(h) {
			owners = append(owners, h.Summary().String())
		}
	}
	return strings.Join(owners, ", ")
}

// waitFor leaves the caller's scripts to the other owners. A change counts as successful only if its health
// script passes, so that runs now as well.
func (r *returning) waitFor(ctx context.Context, others string) error {
	r.result.WaitsFor = others

	var unchecked []*Hold
	for _, h := range r.ending {
		if h.Waiting && h.Failure == "" {
			continue
		}
		if err := r.checkRepeatable(h); err != nil {
			return r.keepOut(ctx, "a script cannot be repeated", err)
		}
		unchecked = append(unchecked, h)
	}

	_, err := r.checkHealth(ctx, unchecked, r.timeOutOfService())
	for _, h := range unchecked {
		h.Waiting = true // even if it is sick, or two holds that each need a trial would wait for each other
		h.Sick = err != nil
	}
	if err != nil {
		r.result.Unhealthy = true
		return r.keepOut(ctx, "the health check failed", fmt.Errorf("the health check fails while the host is held by %s: %w", others, err))
	}

	for _, h := range r.ending {
		h.Run = ""
		h.Failure = ""
	}
	if err := r.holds.save(r.record); err != nil {
		return err
	}
	r.result.Held = false
	return nil
}

// checkRepeatable returns an error if a hold's scripts must not run. Their first attempt always does, because it
// belongs to the work that took the host out of service.
func (r *returning) checkRepeatable(h *Hold) error {
	afterWithdrawn, healthWithdrawn := r.whyWithdrawn(h.After), r.whyWithdrawn(h.Health)
	switch {
	case h.Failure == "":
		return nil
	case r.Force:
		if afterWithdrawn != "" {
			h.After = Script{}
		}
		return nil
	case h.ScriptsUnknown:
		return fmt.Errorf("%s; run fleet node release with your own --after", r.describe(h, "the --after script", "is not stored"))
	case afterWithdrawn != "":
		return fmt.Errorf("%s: %s; run fleet node release with your own --after",
			r.describe(h, "the --after script", "was not repeated"), afterWithdrawn)
	case healthWithdrawn != "":
		return fmt.Errorf("%s: %s; run fleet node release with your own --health",
			r.describe(h, "the health check", "was not repeated"), healthWithdrawn)
	}
	return nil
}

func (r *returning) whyWithdrawn(s Script) string {
	if s.From == "" {
		return ""
	}
	return r.Withdrawn[s.From]
}

// timeOutOfService is how long a health script may take to pass before the after scripts.
func (r *returning) timeOutOfService() time.Duration {
	if r.Repaired {
		return r.HealthTime // its services may still be starting
	}
	return QuickCheck
}

// trialIsDue reports whether a host that seems sick may enter service for trialTime.
func (r *returning) trialIsDue() bool {
	recentlyTried := func(h *Hold) bool {
		wait := min(firstTrialWait<<min(max(h.Trials-1, 0), 10), maxTrialWait)
		return r.holds.Now().Sub(h.LastTrial).Abs() < wait
	}
	return r.Repaired || !r.any(recentlyTried)
}

func (r *returning) stillSick(culprit *Hold, err error) error {
	failure := r.describe(culprit, "the health check", "still fails")
	return fmt.Errorf("%s: %w; if it can pass only in service, run fleet node release", failure, err)
}

// putInService runs steps 4 and 5.
func (r *returning) putInService(ctx context.Context, healthTime time.Duration) error {
	mayDrainAgain := r.mayDrainAgain()
	r.record.Returning = mayDrainAgain
	saveErr := r.holds.save(r.record) // a full disk must not keep a host out of service

	if culprit, err := r.runAfterScripts(ctx); err != nil {
		failure := r.describe(culprit, "the --after script", "failed")
		culprit.Failure = "the --after script failed"
		return r.keepOut(ctx, failure, fmt.Errorf("%s: %w", failure, err))
	}

	var unhealthy error
	if mayDrainAgain || r.Problem == "" { // otherwise, its result would change nothing
		if culprit, err := r.checkHealth(ctx, r.record.Holds, healthTime); err != nil {
			failure := r.describe(culprit, "the health check", "failed")
			unhealthy = fmt.Errorf("%s after the %s: %w", failure, r.Activity, err)
			r.result.Unhealthy = true
			if mayDrainAgain {
				culprit.noteFailedTrial(r.holds.Now())
				return r.keepOut(ctx, failure, unhealthy)
			}
		}
	}

	r.record.Holds = nil
	r.record.Returning = false
	if err := r.holds.save(r.record); err != nil {
		return errors.Join(unhealthy, cmp.Or(saveErr, err))
	}
	r.result.Held = false
	return unhealthy
}

func (h *Hold) noteFailedTrial(now time.Time) {
	h.Failure = "the health check failed"
	h.Sick = true
	h.Trials++
	h.LastTrial = now
}

// mayDrainAgain reports whether step 5 applies.
func (r *returning) mayDrainAgain() bool {
	reversible := r.any(func(h *Hold) bool { return h.Before.Text != "" && h.After.Text != "" })
	routine := len(r.record.Holds) == 1 && r.record.Holds[0].Failure == ""
	return reversible && !(r.StaysInService && routine)
}

// runAfterScripts runs each distinct after script, the newest first. It returns the hold whose script failed.
func (r *returning) runAfterScripts(ctx context.Context) (*Hold, error) {
	ran := scriptSet{}
	for _, h := range slices.Backward(r.record.Holds) {
		if !ran.add(h.After) {
			continue
		}
		err := r.scriptsOf(h).RunAfter(ctx, h.After.Text, h.Problem)
		ignoresFailure := r.Force && ctx.Err() == nil
		if err == nil || ignoresFailure {
			continue
		}

		// A script that fails by itself has refused the host, which is then in service only through an earlier one.
		if len(ran) == 1 && ctx.Err() == nil {
			r.record.Returning = false
		}
		return h, err
	}
	return nil, nil
}

// checkHealth waits for each distinct health script to pass. It returns the hold whose script did not.
func (r *returning) checkHealth(ctx context.Context, holds []*Hold, timeout time.Duration) (*Hold, error) {
	ran := scriptSet{}
	for _, h := range holds {
		if !ran.add(h.Health) {
			continue
		}
		if err := r.scriptsOf(h).AwaitHealth(ctx, h.Health.Text, hookscript.After, timeout); err != nil {
			return h, err
		}
	}
	return nil, nil
}

// keepOut records that the attempt has failed, and drains the host again if it may have entered service.
// It returns cause.
func (r *returning) keepOut(ctx context.Context, failure string, cause error) error {
	if ctx.Err() != nil && r.Resumes {
		return context.Cause(ctx)
	}

	for _, h := range r.ending {
		h.Run = ""
		h.Failure = failure
	}
	if r.record.Returning {
		if err := r.drainAgain(ctx); err != nil {
			cause = fmt.Errorf("%w; the host may still be in service, because the --before script failed: %w", cause, err)
		}
	}
	return errors.Join(cause, r.holds.save(r.record))
}

// drainAgain runs each distinct before script, even if ctx has ended. A script that fails may have done part
// of its work, so the holds stay in any case.
func (r *returning) drainAgain(ctx context.Context) (err error) {
	ctx, stop := afterGrace(ctx)
	defer stop()

	ran := scriptSet{}
	for _, h := range r.record.Holds {
		if h.After.Text != "" && ran.add(h.Before) {
			err = errors.Join(err, r.scriptsOf(h).Run(ctx, hookscript.Before, h.Before.Text, hookscript.ResultFailed))
		}
	}
	r.record.Returning = false
	return err
}

// afterGrace returns a context that ends redrainTime after ctx.
func afterGrace(ctx context.Context) (_ context.Context, stop func()) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unwatch := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(redrainTime):
			cancel()
		case <-longer.Done():
		}
	})
	return longer, func() {
		unwatch()
		cancel()
	}
}

// Recover drains the host again if an attempt to return it has died with its process.
func (hs Holds) Recover(ctx context.Context) error {
	if stored, err := hs.load(); err != nil || !stored.Returning {
		return err
	}
	return hs.update(ctx, func(stored *record) error {
		if !stored.Returning {
			return nil // the attempt was still running
		}
		r := &returning{holds: hs, record: stored}
		return errors.Join(r.drainAgain(ctx), hs.save(stored))
	})
}

// describe says what happened to a script, and names its owner unless the host has only one.
func (r *returning) describe(h *Hold, script, outcome string) string {
	if len(r.record.Holds) == 1 {
		return script + " " + outcome
	}
	return fmt.Sprintf("%s of %s %s", script, h.Summary().Holder(), outcome)
}

func (r *returning) scriptsOf(h *Hold) Scripts {
	callerIsAssociation := r.Own != nil && r.Own.Kind == fleet.HoldByAssociation
	if r.isEnding(h) && (h.Kind != fleet.HoldByAssociation || callerIsAssociation) {
		return r.Scripts
	}
	if r.holds.quiet != nil {
		return r.holds.quiet
	}
	return hookscript.Runner{Tools: &pkgtool.Tools{Log: io.Discard, Windows: pkgtool.ThisWindows()}, Dir: r.holds.Dir, Quiet: true}
}

// A scriptSet keeps owners with the same script from running it twice.
type scriptSet map[string]bool

// add reports whether a script is new, and not empty.
func (s scriptSet) add(script Script) bool {
	text := strings.TrimSpace(script.Text)
	if text == "" || s[text] {
		return false
	}
	s[text] = true
	return true
}
