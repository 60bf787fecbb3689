package runcmd

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/system/process"
)

// installer asks for one reboot, and then waits until it is told to end.
type installer struct {
	transaction
	end chan struct{}
}

func (p *installer) Run(_ context.Context, t *Task) Outcome {
	switch {
	case t.NoReboot != "":
		return failed("undrained: %s", t.NoReboot)
	case t.Step.Inputs["operation"] == fleet.PatchScan:
	case p.runs.Add(1) == 1:
		return Outcome{State: fleet.Failed, Code: exitReboot}
	default:
		<-p.end
	}
	return Outcome{State: fleet.Success}
}

func (w *world) patch(n int, operation string) Delivery {
	content, _, _ := document.Builtin(definition.PatchDocument)
	return w.delivery(w.order(n, string(content), map[string][]string{"Operation": {operation}}))
}

func TestInstallationOwnsHost(t *testing.T) {
	t.Parallel()
	w, dir, p, rebooting := newWorld(time.Now().Round(0)), t.TempDir(), &installer{end: make(chan struct{})}, make(chan struct{})
	boot := func(id string) *host {
		h := w.newHost(t, dir, func(cfg *Config) {
			cfg.Restart, cfg.Plugins = true, Plugins{definition.PatchAction: p, ActionShell: new(transaction)}
			cfg.Boot = func() (string, error) { return id, nil }
			cfg.Starter = func(context.Context, process.Spec) (process.Exit, error) {
				close(rebooting)
				return process.Exit{}, nil
			}
		})
		h.start()
		return h
	}
	h := boot("first")
	h.deliver(t, w.patch(1, fleet.PatchInstall))
	<-rebooting
	h.deliver(t, w.patch(2, fleet.PatchScan))
	h.halt(t)

	h = boot("second")
	h.deliver(t, w.delivery(w.shell(3, "true")))
	results, _ := h.reports(t, 1)
	scan, _ := h.journal.Lookup(commandKey(2))
	err := h.RunLocal(t.Context(), Local{ID: commandID(4)})
	if close(p.end); results[0].Command != commandID(3) || scan.Starts > 0 || !errors.Is(err, ErrBusy) {
		t.Errorf("first result %s, starts of the scan %d, association %v", results[0].Command, scan.Starts, err)
	}
	h.reports(t, 3)
}

type refusingGuard struct{ abandoned atomic.Bool }

func (*refusingGuard) Check(context.Context, fleet.CommandID, time.Duration) (string, error) {
	return "", errors.New("no quorum")
}
func (g *refusingGuard) Abandon() { g.abandoned.Store(true) }

func TestRefusedRebootEndsTheInstallation(t *testing.T) {
	t.Parallel()
	w, guard := newWorld(time.Now().Round(0)), new(refusingGuard)
	h := w.newHost(t, t.TempDir(), func(cfg *Config) {
		cfg.Restart, cfg.Guard, cfg.Plugins = true, guard, Plugins{definition.PatchAction: new(installer)}
		cfg.Starter = func(context.Context, process.Spec) (process.Exit, error) {
			return process.Exit{}, errors.New("rebooted")
		}
	})
	h.start()
	h.deliver(t, w.patch(1, fleet.PatchInstall))
	if results, _ := h.reports(t, 1); results[0].Reason != "undrained: the host was not rebooted: no quorum" || !guard.abandoned.Load() {
		t.Errorf("%s; abandoned %v", results[0].Reason, guard.abandoned.Load())
	}
}

// rebootingScan is a scan that asks for one reboot when it is told to. It records what has ended.
type rebootingScan struct {
	transaction
	reboot chan struct{}
	ended  chan any
}

func (p *rebootingScan) Run(_ context.Context, t *Task) Outcome {
	operation := t.Step.Inputs["operation"]
	if operation == fleet.PatchScan && p.runs.Add(1) == 1 {
		<-p.reboot
		return Outcome{State: fleet.Failed, Code: exitReboot}
	}
	p.ended <- operation
	return Outcome{State: fleet.Success}
}

// The installation waits for the scan, so the scan's reboot must not wait for the installation.
func TestRebootBeforeWaitingInstallation(t *testing.T) {
	t.Parallel()
	for downtime, want := range map[time.Duration]fleet.InvocationState{0: fleet.Success, drainTimeout: fleet.Failed} {
		w, dir := newWorld(time.Now().Round(0)), t.TempDir()
		p, rebooted := &rebootingScan{reboot: make(chan struct{}), ended: make(chan any, 2)}, new(atomic.Bool)
		boot := func(id string, later time.Duration) *host {
			h := w.newHost(t, dir, func(cfg *Config) {
				cfg.Restart, cfg.Plugins = true, Plugins{definition.PatchAction: p}
				cfg.Boot = func() (string, error) { return id, nil }
				cfg.Now = func() time.Time { return time.Now().Add(later) }
				cfg.Starter = func(context.Context, process.Spec) (process.Exit, error) {
					rebooted.Store(true)
					return process.Exit{}, nil
				}
			})
			h.start()
			return h
		}
		h := boot("first", 0)
		h.deliver(t, w.patch(1, fleet.PatchScan))
		until(t, "the scan runs", func() bool { return p.runs.Load() == 1 })
		h.deliver(t, w.patch(2, fleet.PatchInstall))
		until(t, "the installation waits", func() bool { waiting, _ := h.Pending(commandID(2)); return waiting != "" })
		close(p.reboot)
		until(t, "the host reboots", rebooted.Load)
		h.halt(t)

		results, _ := boot("second", downtime).reports(t, 2)
		for _, r := range results {
			if r.Command == commandID(1) && r.State != fleet.Success || r.Command == commandID(2) && r.State != want {
				t.Errorf("after %s: %+v", downtime, r)
			}
		}
		if first, installed := <-p.ended, len(p.ended) == 1; first != fleet.PatchScan || installed != (want == fleet.Success) {
			t.Errorf("after %s: %s ended first; installed: %v", downtime, first, installed)
		}
	}
}
