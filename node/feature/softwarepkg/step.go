package softwarepkg

// A step has two phases. prepare compares the step's inputs with the package's record on this host,
// and plans a change: a list of scripts, such as uninstall, install and validate. apply then runs
// them (see apply.go).
//
// In the record, Good is the last version whose installation succeeded, and Change is the plan that is
// in progress. A later step replaces an unfinished plan; only the step that made it can resume it.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

type plugin struct{ *Part }

// step is one run of the plugin.
type step struct {
	*Part
	*record       // the package's stored state: the capitalized fields, such as Good, Partial and Change
	order         // the step's inputs: name, version, uninstall, inPlace and env
	check    bool // the input check: only report what would change
	task     *runcmd.Task
	deadline time.Time
	instance inventoryspec.Instance // describes this host
}

// Run implements runcmd.Plugin.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	s := &step{Part: p.Part, task: t}

	// Only the step that holds p.turn may change packages. RootAction applies the step's timeout, so
	// waiting for the turn belongs inside it. The scripts still need the turn, but run outside
	// RootAction, because a rollback can exceed that timeout.
	hasTurn := false
	defer func() {
		if hasTurn {
			p.inventory.Refresh(inventoryspec.ComponentType)
			<-p.turn
		}
	}()

	prepare := runcmd.RootAction(func(ctx context.Context, _ *runcmd.Task) error {
		select {
		case p.turn <- struct{}{}:
			hasTurn = true
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		s.deadline, _ = ctx.Deadline()
		return s.prepare(ctx)
	})
	o := prepare.Run(ctx, t)
	if o.State != fleet.Success {
		return o
	}
	if s.Change == nil { // there is nothing to do
		return o
	}

	o, err := s.apply(ctx)
	if err != nil {
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: fmt.Sprintf("cannot save the state of %s: %v", s.name, err)}
	}
	return o
}

// prepare sets s.Change to what must be done, or to nil. It runs no script other than validate.
func (s *step) prepare(ctx context.Context) (err error) {
	if s.order, err = parseOrder(s.task.Step.Inputs); err != nil {
		return err
	}
	s.check, err = parseCheck(s.task.Step.Inputs["check"])
	if err != nil {
		return err
	}
	if s.record, err = load(s.Part.dir(s.name)); err != nil {
		return err
	}

	s.instance, err = inventory.ThisInstance(ctx)
	if err != nil {
		return err
	}

	// This digest is the same when the step runs again after a reboot or an agent restart.
	stepIdentity := fmt.Append(nil, s.task.Command, s.task.Attempt, s.task.Number, s.order)
	c := &change{Step: fleet.Sum(stepIdentity).String(), ID: rand.Text()}
	resumes := s.Change != nil && s.Change.Step == c.Step
	if resumes && !s.check {
		return nil
	}

	s.record.Name = s.order.name
	s.Change = nil

	if s.uninstall {
		return s.prepareUninstall(c)
	}
	return s.prepareInstall(ctx, c)
}

func (s *step) prepareUninstall(c *change) error {
	v := s.present() // an incomplete installation can be removed too
	if v == nil {
		s.printLine("%s is not installed", strings.TrimSpace(s.name+" "+s.version))
		return nil
	}
	if s.version != "" && s.version != v.Version {
		s.printLine("%s %s is not installed; %s remains", s.name, s.version, v.Version)
		return nil
	}
	if s.check {
		s.printLine("%suninstall %s %s", fleet.WouldChangePrefix, s.name, v.Version)
		return nil
	}

	c.Scripts = []script{{Name: uninstall, Of: v}}
	if err := s.acceptPlan(c); err != nil {
		return err
	}
	s.Good = nil // no later rollback may bring it back
	return nil
}

func (s *step) prepareInstall(ctx context.Context, c *change) error {
	v, from, err := s.choose(ctx)
	if err != nil {
		return err
	}
	needed, err := s.neededChange(ctx, v)
	if err != nil {
		return err
	}
	if needed == "" {
		s.printLine("%s %s is already installed", s.name, v.Version)
		return nil
	}
	if s.check {
		s.printLine("%s%s", fleet.WouldChangePrefix, needed)
		return nil
	}

	if err := s.checkRejected(v); err != nil {
		return err
	}
	if err := s.fetch(ctx, v, from); err != nil {
		return err
	}

	c.Result = v
	c.Scripts = s.installScripts(v, s.inPlace)
	if reinstalls := v.is(s.installed()); reinstalls {
		s.printLine("need to %s", needed)
		if s.changesArguments(v) {
			c.Scripts = s.reconfigureScripts(s.inPlace)
		}
	}
	return s.acceptPlan(c)
}

// acceptPlan makes c the change that apply runs, if its scripts are usable. Otherwise it deletes the
// files that the record does not need, such as an archive that was just downloaded.
func (s *step) acceptPlan(c *change) error {
	if err := s.checkScripts(c.Scripts); err != nil {
		return errors.Join(err, s.prune())
	}
	s.Change = c
	return nil
}

// neededChange describes what it takes to have v installed. It returns "" if nothing is needed.
func (s *step) neededChange(ctx context.Context, v *version) (string, error) {
	old := s.installed()
	if old == nil {
		return fmt.Sprintf("install %s %s", s.name, v.Version), nil
	}
	if !old.is(v) {
		return fmt.Sprintf("install %s %s, replacing %s", s.name, v.Version, old.Version), nil
	}

	why, err := s.detectDrift(ctx, v)
	if err != nil || why == "" {
		return "", err
	}
	return fmt.Sprintf("reinstall %s %s: %s", s.name, v.Version, why), nil
}

// checkScripts fails if a required script is missing, or any is damaged.
func (s *step) checkScripts(scripts []script) error {
	for _, one := range scripts {
		if s.has(one) && s.isDamaged(one) {
			return fmt.Errorf("%s of %s %s is damaged: install that version again, or delete %s to let this host forget the package",
				one.file(), s.name, one.Of.Version, s.record.dir)
		}
		if one.MayLack || s.has(one) {
			continue
		}

		advice := ""
		switch one.Name {
		case update:
			advice = fmt.Sprintf(", or use the installationType %q", reinstall)
		case uninstall:
			advice = ", and install that first"
		}
		return fmt.Errorf("%s %s has no %s: store a version that has one%s", s.name, one.Of.Version, one.file(), advice)
	}
	return nil
}

func (s *step) printLine(format string, args ...any) {
	fmt.Fprintf(s.task.Stdout, format+"\n", args...)
}
