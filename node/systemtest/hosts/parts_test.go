package hosts

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/part"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// greeter is a minimal example of a part that runs on every host.
type greeter struct {
	host interface { // the host methods that the part uses
		Name() string
	}
	events *partEvents
}

func (g greeter) Run(ctx context.Context) error {
	g.events.add(g.host.Name() + " runs")
	<-ctx.Done()
	g.events.add(g.host.Name() + " ends")
	return nil
}

func (g greeter) Lead(ctx context.Context) {
	g.events.add(g.host.Name() + " leads")
	<-ctx.Done()
	g.events.add(g.host.Name() + " leads no more")
}

func (g greeter) Warnings() []fleet.Warning {
	return []fleet.Warning{{Code: "Greeted", Message: "hello from " + g.host.Name(), Remedy: "say hello"}}
}

func (g greeter) Plugins() runcmd.Plugins { return runcmd.Plugins{"fleet:greet": nil} }

type partEvents struct {
	mu  sync.Mutex
	all []string
}

func (e *partEvents) add(s string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.all = append(e.all, s)
}

func (e *partEvents) has(s string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Contains(e.all, s)
}

// A part runs on every host, leads only on the leader, adds its warnings and plugins, and ends with the host.
func TestPart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recorded := &partEvents{}
		f := sim.NewWith(t, 1, 1, sim.Options{Parts: func(n *sim.Node) []part.Named {
			return []part.Named{{Name: "greeter", Part: greeter{n, recorded}}} // a real part has this line in hostParts
		}})

		for _, want := range []string{"n1 runs", "n2 runs", "n1 leads"} {
			if !recorded.has(want) {
				t.Errorf("%q is not among %q", want, recorded.all)
			}
		}
		if recorded.has("n2 leads") {
			t.Error("Lead was called on a non-voter, want it only on the leader")
		}
		if ws := f.Nodes["n2"].LocalStatus().Warnings; !includesCode(ws, "Greeted") {
			t.Errorf("n2 warns of %+v, want the part's warning Greeted", ws)
		}
		if _, known := f.Nodes["n2"].Plugins()["fleet:greet"]; !known {
			t.Error("n2 lacks the plugin fleet:greet, want the part's plugins")
		}

		f.StopAll()
		for _, want := range []string{"n1 ends", "n2 ends", "n1 leads no more"} {
			if !recorded.has(want) {
				t.Errorf("%q is not among %q", want, recorded.all)
			}
		}
	})
}

type partFunc func(ctx context.Context) error

func (f partFunc) Run(ctx context.Context) error { return f(ctx) }

// Parts stop in reverse order. A hung part delays the others by at most five seconds, and
// an error in one stops all.
func TestPartsStopInReverseOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recorded := &partEvents{}
		until := func(name string, more time.Duration) part.Named {
			return part.Named{Name: name, Part: partFunc(func(ctx context.Context) error {
				<-ctx.Done()
				recorded.add(name + " " + context.Cause(ctx).Error())
				time.Sleep(more)
				return nil
			})}
		}

		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(errors.New("stop")) })
		began := time.Now()
		err := part.Run(ctx, []part.Named{until("a", 0), until("b", 0), until("slow", time.Minute), until("d", 0)})

		testcheck.NoError(t, err)
		if len(recorded.all) != 4 || strings.Join(recorded.all[:2], ", ") != "d stop, slow stop" {
			t.Errorf("the parts ended in the order %q, want all four, starting with d and slow", recorded.all)
		}
		if took := time.Since(began); took != time.Second+time.Minute {
			t.Errorf("Run took %s, want 1m1s: it waits for the slow part", took)
		}

		recorded.all = nil
		bad := part.Named{Name: "bad", Part: partFunc(func(context.Context) error { return errors.New("broken") })}
		err = part.Run(t.Context(), []part.Named{until("a", 0), bad})
		if err == nil || err.Error() != "bad: broken" {
			t.Errorf("Run returned %v, want \"bad: broken\"", err)
		}
		if len(recorded.all) != 1 {
			t.Errorf("the parts that ended are %q, want a", recorded.all)
		}
	})
}
