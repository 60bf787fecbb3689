package pkgmanager

// This file runs the package manager for an Ensurer. The exit code does not reliably show what has
// changed, so the installed packages are listed before and after the transaction, and compared.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
)

// Change plans, runs and verifies one transaction. It returns what changed, even beside an error.
// With Goal.Check, it runs nothing and returns what would change.
func (e *Ensurer) Change(ctx context.Context, action string, names []patchspec.Named) (changes []string, err error) {
	if len(names) == 0 {
		return nil, nil
	}

	if e.apt != nil { // checkSteps rejects an undone version, and gives the reason
		restore, err := e.apt.ignoreBlocks()
		if err != nil {
			return nil, err
		}
		defer restore()
	}

	c := &packageChange{ensurer: e, action: action, names: names}
	err = e.RetryWhileLocked(ctx, func() error { return c.attempt(ctx) })
	if c.started {
		return c.outcome(ctx, err)
	}
	if err != nil {
		return nil, err
	}

	if e.Check {
		for _, s := range c.plan {
			changes = append(changes, s.String())
		}
	}
	return changes, nil
}

// packageChange is one call of Change. It takes several attempts if the package database is locked.
type packageChange struct {
	ensurer *Ensurer
	action  string
	names   []patchspec.Named

	before  []patchspec.Package // installed at the start of the last attempt
	plan    []patchspec.Step    // of the last attempt
	started bool                // some attempt began to commit
}

// attempt plans the transaction and, unless the goal is only a check, commits it. Every attempt
// plans again, because the previous lock holder may have changed the packages.
func (c *packageChange) attempt(ctx context.Context) (err error) {
	e := c.ensurer
	installed, err := e.m.Installed(ctx)
	if err != nil {
		return err // outcome still needs c.before from the previous attempt
	}
	c.before = installed

	tx := &transaction{Ensurer: e, action: c.action, named: c.names, installed: c.before}
	c.plan, err = tx.plan(ctx)
	if err != nil {
		return err
	}

	if e.Check {
		return nil
	}
	if len(c.plan) == 0 && !tx.needsDpkgRepair(c.plan) {
		return nil
	}
	c.started = true
	return tx.commit(ctx, c.plan)
}

// outcome returns what actually changed. It does so even with a failure, because a failed or
// canceled transaction may have changed packages too.
func (c *packageChange) outcome(ctx context.Context, failure error) ([]string, error) {
	e := c.ensurer
	after, err := e.m.Installed(context.WithoutCancel(ctx))
	if err != nil {
		return nil, errors.Join(failure, err)
	}

	changes := e.changes(c.before, after)
	if failure != nil {
		return changes, failure
	}
	return changes, e.verify(c.plan, after)
}

// verify checks the installed packages against the desired state and the plan.
func (e *Ensurer) verify(plan []patchspec.Step, installed []patchspec.Package) error {
	if unmet, texts := e.Unmet(installed); len(unmet) > 0 {
		return fmt.Errorf("the package manager reported success but did not %s", textlist.Abbreviate(texts))
	}
	for _, s := range plan {
		shouldHave := s.To != ""
		if patchspec.HasInstalled(installed, s.Target()) != shouldHave {
			return fmt.Errorf("the package manager reported success but did not %s", s)
		}
	}
	return nil
}

// changes describes the difference between two states of the package database.
func (e *Ensurer) changes(before, after []patchspec.Package) (texts []string) {
	var gone, added []patchspec.Target
	for _, p := range before {
		if !slices.ContainsFunc(after, func(q patchspec.Package) bool { return q.Target == p.Target }) {
			gone = append(gone, p.Target)
		}
	}
	for _, p := range after {
		i := slices.IndexFunc(before, func(q patchspec.Package) bool { return q.Target == p.Target })
		if i < 0 {
			added = append(added, p.Target)
		} else if before[i].Broken != "" && p.Broken == "" {
			texts = append(texts, fmt.Sprintf("configure %s %s", p.ID(), p.Version))
		}
	}

	for _, s := range patchspec.StepsBetween(gone, added, e.compare) {
		texts = append(texts, s.String())
	}
	slices.Sort(texts)
	return texts
}
