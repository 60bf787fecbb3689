package drain

// This file runs the steps of "fleet node drain" and "fleet node release". Their stdout is only the result.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/system/hookscript"
	"fleet/node/system/pkgtool"
)

// releaseHealthTime is how long a health script may take to pass when a person releases the host.
const releaseHealthTime = 30 * time.Second

// Plugins returns the plugins of the two steps.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{
		document.ActionDrain:   runcmd.RootAction(p.drainStep),
		document.ActionRelease: runcmd.RootAction(p.releaseStep),
	}
}

// personOf names the sender of a command. No signature covers the name, so it only prevents accidents.
func personOf(t *runcmd.Task) string { return cmp.Or(string(t.Operator), "an operator") }

func scriptInput(t *runcmd.Task, name string) Script {
	lines, _ := document.Strings(t.Step.Inputs[name])
	return NewScript(lines, string(t.Command))
}

func (p *Part) scriptsFor(t *runcmd.Task) Scripts {
	return hookscript.Runner{Tools: &pkgtool.Tools{Log: t.Stderr, Windows: pkgtool.ThisWindows()}, Dir: p.Dir}
}

func (p *Part) drainStep(ctx context.Context, t *runcmd.Task) error {
	reason, _ := t.Step.Inputs["reason"].(string)
	hold := Hold{
		Kind:   fleet.HoldByPerson,
		Owner:  personOf(t),
		Run:    t.Command,
		Reason: reason,
		Before: scriptInput(t, "before"),
		After:  scriptInput(t, "after"),
		Health: scriptInput(t, "health"),
	}

	defer p.setAsking(t.Command, false)
	if err := p.awaitTurn(ctx, t); err != nil {
		return err
	}

	defer p.publish(ctx, t)
	if err := p.Take(ctx, hold, p.scriptsFor(t)); err != nil {
		return fmt.Errorf("%w; drain the host again, or undo it with fleet node release", err)
	}
	fmt.Fprintln(t.Stdout, "out of service")
	return nil
}

// awaitTurn waits while another member of the cluster is being changed, and fails if one is out of service.
func (p *Part) awaitTurn(ctx context.Context, t *runcmd.Task) error {
	for {
		p.setAsking(t.Command, true)
		resp := p.RequestTurn(ctx, &rpc.DrainBeginRequest{Command: t.Command})
		if resp.Wait == "" {
			return nil
		}
		p.setAsking(t.Command, false)

		if resp.Broken {
			return fmt.Errorf("not drained, because it would be waiting for %s; try again after that", resp.Wait)
		}
		if !PauseBeforeRetry(ctx) {
			return context.Cause(ctx)
		}
	}
}

func (p *Part) releaseStep(ctx context.Context, t *runcmd.Task) error {
	withdrawn, err := p.Withdrawn(ctx, t.Command)
	if err != nil {
		return err
	}
	if !p.Any() {
		fmt.Fprintln(t.Stdout, "was not drained")
		return nil
	}

	force, _ := t.Step.Inputs["force"].(string)
	forced := strings.EqualFold(force, "true")
	if !forced {
		if err := p.checkReleasable(ctx, t.Command); err != nil {
			return fmt.Errorf("%s%w; to release it anyway, add --force", fleet.ReasonDrained, err)
		}
	}

	after, health := scriptInput(t, "after"), scriptInput(t, "health")
	holder, _ := t.Step.Inputs["holder"].(string)

	var remaining []string // why each of the other holds stays
	releases := func(h *Hold) bool {
		// Other work finishes its own change, even an interrupted one, unless it has lost its record of that.
		byPerson := h.Kind == fleet.HoldByPerson
		ownerWillFinish := !byPerson && !forced
		switch {
		case h.Run != "" && (p.host.Running(h.Run) || ownerWillFinish):
			remaining = append(remaining, h.Summary().Holder()+" is changing the host")
			return false
		case byPerson && !h.Waiting && h.Owner != personOf(t) && h.Owner != holder:
			remaining = append(remaining, fmt.Sprintf("%s holds it; to end that hold, add --holder %s", h.Summary(), h.Owner))
			return false
		}
		h.After = cmp.Or(after, h.After)
		h.Health = cmp.Or(health, h.Health)
		h.ScriptsUnknown = h.ScriptsUnknown && after.Text == ""
		return true
	}

	defer p.publish(ctx, t)
	_, err = p.Return(ctx, Attempt{
		Retries:    releases,
		Scripts:    p.scriptsFor(t),
		Withdrawn:  withdrawn,
		Activity:   "release",
		HealthTime: releaseHealthTime,
		Repaired:   true,
		Force:      forced,
	})
	switch {
	case err != nil && p.Any():
		return fmt.Errorf("%s%w", fleet.ReasonDrained, err)
	case err != nil:
		return err
	case len(remaining) > 0:
		return fmt.Errorf("%s%s", fleet.ReasonDrained, remaining[0])
	}
	fmt.Fprintln(t.Stdout, "released")
	return nil
}

// checkReleasable returns why the host must stay out of service, whatever its scripts say.
func (p *Part) checkReleasable(ctx context.Context, command fleet.CommandID) error {
	if lock := p.LockedBy(ctx, command); lock != "" {
		return errors.New("it must wait for " + lock)
	}

	damage, err := p.Damage(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("cannot check its services: %w", err)
	case damage != "":
		return errors.New(damage)
	}
	return nil
}

// publish makes all views show the holds before the step ends.
func (p *Part) publish(ctx context.Context, t *runcmd.Task) {
	p.updateFollowers(ctx)
	if err := p.report(ctx, false); err != nil {
		fmt.Fprintln(t.Stderr, "the voters do not know of this change yet:", err) // Run tries again
	}
}
