package runcmd

import "context"

// onlyAttended reports whether a job consists of one attended step, which is a step that serves a
// connected client. An interactive session is such a job.
func (r *Runner) onlyAttended(j *job) bool {
	return len(j.steps) == 1 && r.isAttendedStep(&j.steps[0])
}

// runSession replaces runSteps for a job with one attended step, and has the same results.
//
// It creates no directories, so that a session also starts on a file system without free inodes. Other
// jobs need them for their files, and to survive a restart of the agent. A session has no files, and
// ends with the agent. The next agent finds no saved progress, and reports it as interrupted.
func (r *Runner) runSession(ctx context.Context, seq *sequence) (_ []StepDetail, _ []Outcome, detached bool) {
	const (
		onlyStep    = 0
		noKeeperDir = ""
	)
	step := &seq.job.steps[onlyStep]
	began := r.cfg.Now()

	endWithoutRunning := func(outcome Outcome) (_ []StepDetail, _ []Outcome, detached bool) {
		var noOutput StreamDetail
		detail := r.detail(step, outcome, began, noOutput, noOutput)
		return []StepDetail{detail}, []Outcome{outcome}, false
	}

	// The step may be unsupported on this host, or excluded by a precondition.
	plugin := r.cfg.Plugins.status(step.Action)
	if outcome := outcomeWithoutRunning(seq.job.steps, seq.outcomes, plugin, platform()); outcome != nil {
		return endWithoutRunning(*outcome)
	}
	if ctx.Err() != nil {
		return endWithoutRunning(StoppedOutcome(ctx, noExitCode))
	}

	// A session can run as the person's own account, which is created or unlocked only now.
	if grant, personal := seq.job.ticket.AccountGrant(); personal {
		session := seq.job.ticket.Command
		defer r.cfg.Personal.Release(ctx, session) // also cleans up if Acquire fails halfway

		account, notices, err := r.cfg.Personal.Acquire(ctx, session, grant)
		if err != nil {
			return endWithoutRunning(failed("%v", err))
		}
		seq.job.account = account
		seq.job.notices = notices
	}

	detail, outcome, detached := r.performStep(ctx, seq, onlyStep, noKeeperDir, began)
	return []StepDetail{detail}, []Outcome{outcome}, detached
}
