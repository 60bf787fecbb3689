package drain

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/system/hookscript"
)

// testHost is a host behind a load balancer. Its scripts are words:
//
//	out NAME     takes the host out of the load balancer
//	in NAME      puts it back
//	local        passes unless the host is sick
//	balanced     also needs the host to be in service
//	fail         fails
type testHost struct {
	t *testing.T
	Holds

	inService, sick bool
	ran             []string
	sickInService   time.Duration

	during func(script string) // called as each script starts; may be nil
}

func newTestHost(t *testing.T) *testHost {
	h := &testHost{t: t, inService: true}
	h.Holds = Holds{Dir: t.TempDir(), Now: time.Now, quiet: h}
	return h
}

func (h *testHost) Run(ctx context.Context, _, script string, _ ...string) error {
	if script == "" {
		return nil
	}
	if h.during != nil {
		h.during(script)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if len(h.ran) == 0 || h.ran[len(h.ran)-1] != script {
		h.ran = append(h.ran, script)
	}

	switch verb, _, _ := strings.Cut(script, " "); {
	case verb == "out" || verb == "in":
		h.inService = verb == "in"
	case verb == "fail", h.sick, verb == "balanced" && !h.inService:
		return errors.New("exit code 1")
	}
	return nil
}

func (h *testHost) RunAfter(ctx context.Context, script, _ string) error {
	return h.Run(ctx, hookscript.After, script)
}

func (h *testHost) AwaitHealth(ctx context.Context, script, _ string, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); ; {
		err := h.Run(ctx, hookscript.Health, script)
		if err == nil || time.Now().After(deadline) || !sleep.For(ctx, hookscript.HealthRetry) {
			return err
		}
		if h.sick && h.inService {
			h.sickInService += hookscript.HealthRetry
		}
	}
}

// holdOf returns a hold whose before and after scripts have the owner's name.
func holdOf(kind fleet.HoldKind, owner, health string) *Hold {
	h := &Hold{
		Kind:   kind,
		Owner:  owner,
		Before: Script{Text: "out " + owner, From: owner},
		After:  Script{Text: "in " + owner, From: owner},
		Health: Script{Text: health, From: owner},
	}
	if health == "" {
		h.Health = Script{}
	}
	if kind != fleet.HoldByPerson {
		h.Run = fleet.CommandID(owner)
	}
	return h
}

func (h *testHost) take(hold *Hold) {
	h.t.Helper()
	testcheck.NoError(h.t, h.Take(h.t.Context(), *hold, h))
}

func (h *testHost) try(ctx context.Context, a Attempt) (Result, error) {
	a.Scripts, a.Activity, a.HealthTime = h, "change", 90*time.Second
	return h.Return(ctx, a)
}

// change takes a hold, and tries to end it.
func (h *testHost) change(hold *Hold) (Result, error) {
	h.take(hold)
	return h.try(h.t.Context(), Attempt{Own: hold, Repaired: true})
}

// retry tries to end the hold of an owner again, without any change.
func (h *testHost) retry(owner string) (Result, error) {
	return h.try(h.t.Context(), Attempt{Retries: func(hold *Hold) bool { return hold.Owner == owner }})
}

// release is "fleet node release".
func (h *testHost) release(force bool) (Result, error) {
	return h.try(h.t.Context(), Attempt{Retries: func(hold *Hold) bool { return hold.Run == "" }, Repaired: true, Force: force})
}

func (h *testHost) wantSuccess(result Result, err error) {
	h.t.Helper()
	if err != nil || result.Held {
		h.t.Errorf("got %+v and %v, want a success", result, err)
	}
}

func (h *testHost) wantFailure(result Result, err error) {
	h.t.Helper()
	if err == nil || !result.Held {
		h.t.Errorf("got %+v and %v, want an error that leaves the host held", result, err)
	}
}

// expect checks the scripts that ran since the last call, and the holds. The host must be in service
// exactly if it has none.
func (h *testHost) expect(when, scripts, holds string) {
	h.t.Helper()
	summaries, err := h.Summaries()
	testcheck.NoError(h.t, err)
	var names []string
	for _, s := range summaries {
		names = append(names, s.String())
	}

	gotScripts, gotHolds := strings.Join(h.ran, ", "), strings.Join(names, ", ")
	if gotScripts != scripts || gotHolds != holds || h.inService != (holds == "") {
		h.t.Errorf("%s: ran %q, holds %q, in service: %t; want %q and %q", when, gotScripts, gotHolds, h.inService, scripts, holds)
	}
	h.ran = nil
}
