package resource

import (
	"context"
	"errors"

	"fleet/node/feature/resource/converge"
)

// ensureCron runs a step of fleet:cron, which keeps one job in a file of its own.
func (p *Part) ensureCron(ctx context.Context, s *converge.Step) error {
	if err := s.Admit(); err != nil {
		return err
	}
	if err := s.CheckInputs(); err != nil {
		return err
	}
	job, err := s.Step.Cron()
	if err != nil {
		return err
	}

	// A correct file is not enough for the job to run.
	if job.User != "" {
		s.Subject = "cron job of " + job.User
		if err := p.requireCron(ctx, s, job.User); err != nil {
			return err
		}
	}

	task := *s.Task
	task.Step = job.File
	if err := p.files.RunAlone(ctx, &task); err != nil || job.Job == nil {
		return err
	}
	return p.checkJobRuns(ctx, s, *job.Job)
}

// requireCron fails if cron or the user is missing. A check does not fail, because an earlier step
// may be about to add them.
func (p *Part) requireCron(ctx context.Context, s *converge.Step, user string) error {
	if _, err := p.accounts.LookUpID(ctx, s, "passwd", user); err != nil {
		return err
	}
	if p.host.LookPath("cron") != "" || p.host.LookPath("crond") != "" {
		return nil
	}
	return s.Change("needs cron, which is not installed", func() error {
		return errors.New("cron is not installed; install the package cron or cronie first")
	})
}
