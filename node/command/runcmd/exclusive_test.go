package runcmd

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
)

// pluginFunc adapts a function to Plugin.
type pluginFunc func(ctx context.Context, t *Task) Outcome

func (f pluginFunc) Run(ctx context.Context, t *Task) Outcome { return f(ctx, t) }

// An exclusive step waits for running commands and blocks new ones. Two exclusive steps do not
// deadlock.
func TestExclusive(t *testing.T) {
	w := newWorld(time.Now())
	var busy, inside atomic.Int32
	began, end := make(chan struct{}, 8), make(chan struct{})
	alone := make(chan struct{}, 8)
	plugins := StandardPlugins()
	plugins["test:busy"] = pluginFunc(func(context.Context, *Task) Outcome {
		busy.Add(1)
		defer busy.Add(-1)
		if inside.Load() > 0 {
			return Outcome{State: fleet.Failed, Reason: "it began beside a step that is alone"}
		}
		began <- struct{}{}
		<-end
		return Outcome{State: fleet.Success}
	})
	plugins["test:alone"] = pluginFunc(func(ctx context.Context, task *Task) Outcome {
		alone <- struct{}{}
		release, err := task.Exclusive(ctx)
		if err != nil {
			return Outcome{State: fleet.Failed, Reason: err.Error()}
		}
		inside.Add(1)
		defer release()
		defer inside.Add(-1)
		if n := busy.Load(); n != 0 {
			return Outcome{State: fleet.Failed, Reason: "others run beside it"}
		}
		return Outcome{State: fleet.Success}
	})
	h := w.newHost(t, t.TempDir(), func(c *Config) { c.Plugins = plugins })
	h.start()
	doc := func(action string) string {
		return `{"schemaVersion":"2.2","mainSteps":[{"action":"test:` + action + `","name":"s","inputs":{}}]}`
	}
	h.deliver(t, w.delivery(w.order(1, doc("busy"), nil)))
	h.deliver(t, w.delivery(w.order(2, doc("busy"), nil)))
	<-began
	<-began
	h.deliver(t, w.delivery(w.order(3, doc("alone"), nil)))
	<-alone
	h.deliver(t, w.delivery(w.order(4, doc("alone"), nil))) // may be dequeued before or after the queue is blocked
	h.deliver(t, w.delivery(w.order(5, doc("busy"), nil)))
	close(end)
	results, details := h.reports(t, 5)
	refused := 0
	for i, r := range results {
		if r.State == fleet.Success {
			continue
		}
		// If both have started, the one that asks later is refused. That can be either.
		if refused++; refused > 1 || details[i].Steps[0].Reason != "another exclusive command is running or waiting on this host" {
			t.Errorf("%s: %s, %+v", r.Command, r.State.Details(), details[i])
		}
	}
}

// servedFunc is an Attended plugin.
type servedFunc struct{ pluginFunc }

func (servedFunc) Attended() {}

// Attended steps use no concurrency slot. They are dismissed only when an exclusive step is
// waiting for nothing else, and not by an earlier exclusive step.
func TestAttended(t *testing.T) {
	w := newWorld(time.Now())
	const shells = 2 * DefaultMaxParallel
	served, leaves, alone := make(chan struct{}, shells+1), make(chan struct{}, shells+1), make(chan struct{}, 2)
	var busy atomic.Bool
	end, released := make(chan struct{}), make(chan struct{}, 2)
	plugins := StandardPlugins()
	plugins["test:serve"] = servedFunc{func(ctx context.Context, task *Task) Outcome {
		served <- struct{}{}
		<-task.Dismissed
		if busy.Load() {
			return Outcome{State: fleet.Failed, Reason: "dismissed while another command ran"}
		}
		leaves <- struct{}{}
		return Outcome{State: fleet.Success}
	}}
	plugins["test:busy"] = pluginFunc(func(context.Context, *Task) Outcome {
		busy.Store(true)
		alone <- struct{}{}
		<-end
		busy.Store(false)
		return Outcome{State: fleet.Success}
	})
	plugins["test:alone"] = pluginFunc(func(ctx context.Context, task *Task) Outcome {
		alone <- struct{}{}
		release, err := task.Exclusive(ctx)
		if err != nil {
			return Outcome{State: fleet.Failed, Reason: err.Error()}
		}
		release()
		released <- struct{}{}
		return Outcome{State: fleet.Success}
	})
	h := w.newHost(t, t.TempDir(), func(c *Config) { c.Plugins = plugins })
	h.start()
	n := 0
	deliver := func(action string) {
		n++
		h.deliver(t, w.delivery(w.order(n, `{"schemaVersion":"2.2","mainSteps":[{"action":"test:`+action+`","name":"s","inputs":{}}]}`, nil)))
	}
	for range shells {
		deliver("serve")
		<-served
	}
	deliver("busy")
	<-alone
	deliver("alone")
	<-alone
	deliver("serve") // a session can still start, to investigate the wait
	<-served
	select {
	case <-leaves:
		t.Error("an attended step was dismissed while a command was running")
	case <-time.After(100 * time.Millisecond):
	}
	close(end)
	for range shells + 1 {
		<-leaves
	}
	<-released // until then, a new session is refused
	deliver("serve")
	<-served
	select {
	case <-leaves:
		t.Error("dismissed by an earlier exclusive step")
	case <-time.After(100 * time.Millisecond):
	}
	deliver("alone")
	results, _ := h.reports(t, n)
	for _, r := range results {
		if r.State != fleet.Success {
			t.Errorf("%s: %s, %s", r.Command, r.State.Details(), r.Reason)
		}
	}
}

// When a step stops waiting for exclusive access, other commands start again.
func TestExclusiveTimeout(t *testing.T) {
	w := newWorld(time.Now())
	began, end := make(chan struct{}, 1), make(chan struct{})
	plugins := StandardPlugins()
	plugins["test:busy"] = pluginFunc(func(context.Context, *Task) Outcome {
		began <- struct{}{}
		<-end
		return Outcome{State: fleet.Success}
	})
	plugins["test:alone"] = pluginFunc(func(ctx context.Context, task *Task) Outcome {
		ctx, cancel := context.WithCancelCause(ctx)
		cancel(fleet.Errorf(fleet.Unavailable, "patience is over"))
		_, err := task.Exclusive(ctx)
		return Outcome{State: fleet.Failed, Reason: err.Error()}
	})
	plugins["test:quick"] = pluginFunc(func(context.Context, *Task) Outcome { return Outcome{State: fleet.Success} })
	h := w.newHost(t, t.TempDir(), func(c *Config) { c.Plugins = plugins })
	h.start()
	for n, action := range []string{"busy", "alone", "quick"} {
		h.deliver(t, w.delivery(w.order(n+1, `{"schemaVersion":"2.2","mainSteps":[{"action":"test:`+action+`","name":"s","inputs":{}}]}`, nil)))
		if action == "busy" {
			<-began
		}
	}
	results, _ := h.reports(t, 2)
	for _, r := range results {
		switch r.Command {
		case commandID(2):
			if r.Reason != "patience is over" {
				t.Errorf("the step that gave up: %q", r.Reason)
			}
		case commandID(3):
			if r.State != fleet.Success {
				t.Errorf("the one after it: %s, %s", r.State.Details(), r.Reason)
			}
		default:
			t.Errorf("%s has ended", r.Command)
		}
	}
	close(end)
	h.reports(t, 3)
}

// Once sessions have been dismissed, a new one is refused at once. Its client would otherwise wait
// for a connection that ends with the agent.
func TestSessionIsRefusedBeforeRestart(t *testing.T) {
	w := newWorld(time.Now())
	alone, restart := make(chan struct{}), make(chan struct{})
	plugins := StandardPlugins()
	plugins["test:serve"] = servedFunc{func(context.Context, *Task) Outcome { return Outcome{State: fleet.Success} }}
	plugins["test:upgrade"] = pluginFunc(func(ctx context.Context, task *Task) Outcome {
		release, err := task.Exclusive(ctx)
		if err != nil {
			return Outcome{State: fleet.Failed, Reason: err.Error()}
		}
		defer release()
		close(alone)
		<-restart
		return Outcome{State: fleet.Success}
	})
	h := w.newHost(t, t.TempDir(), func(c *Config) { c.Plugins = plugins })
	h.start()
	defer close(restart)
	order := func(n int, action string) Delivery {
		return w.delivery(w.order(n, `{"schemaVersion":"2.2","mainSteps":[{"action":"`+action+`","name":"s","inputs":{}}]}`, nil))
	}
	h.deliver(t, order(1, "test:upgrade"))
	<-alone

	answer := h.deliver(t, order(2, "test:serve"))

	if answer.State != Refused {
		t.Errorf("the session's delivery got state %v (%q), want Refused", answer.State, answer.Reason)
	}
}
