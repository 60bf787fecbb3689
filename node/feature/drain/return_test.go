package drain

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func onHost(t *testing.T, test func(t *testing.T, h *testHost)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newTestHost(t)) })
}

// breakByPatching leaves the host sick, and held by the patch command "p".
func (h *testHost) breakByPatching(health string) {
	h.t.Helper()
	h.sick = true
	h.wantFailure(h.change(holdOf(fleet.HoldByPatch, "p", health)))
	h.expect("the bad update", "out p, in p, "+health+", out p", heldByPatch)
}

const heldByPatch = "patch command p (the health check failed)"

func TestAfterScriptsWaitForTheLastHold(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		person := holdOf(fleet.HoldByPerson, "ada", "")
		person.Reason = "new disk"
		h.take(person)

		result, err := h.change(holdOf(fleet.HoldByAssociation, "motd", "local"))
		if err != nil || result.Held || result.WaitsFor != "ada (new disk)" {
			t.Errorf("got %+v and %v, want a success that waits for ada", result, err)
		}
		h.expect("a change on a held host", "out ada, out motd, local", "ada (new disk), association motd (finished)")

		_, err = h.release(false)
		testcheck.NoError(t, err)
		h.expect("the release", "in motd, in ada, local", "")
	})
}

func TestOtherOwnersLeaveASickHostOut(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		h.breakByPatching("local")

		for _, kind := range []fleet.HoldKind{fleet.HoldByAssociation, fleet.HoldByReboot, fleet.HoldByPatch} {
			_, err := h.change(holdOf(kind, string(kind), ""))
			testcheck.NoError(t, err)
		}
		waiting := ", association association (finished), reboot command reboot (finished), patch command patch (finished)"
		h.expect("three other changes", "out association, out reboot, out patch", heldByPatch+waiting)

		h.sick = false
		_, err := h.retry("p")
		testcheck.NoError(t, err)
		h.expect("after the repair", "local, in patch, in reboot, in association, in p, local", "")
	})
}

func TestSharedScriptRunsOnce(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		person := holdOf(fleet.HoldByPerson, "ada", "")
		h.take(person)
		patch := holdOf(fleet.HoldByPatch, "p", "")
		patch.After.Text = person.After.Text + "\n"
		h.wantSuccess(h.change(patch))

		runs := 0
		h.during = func(string) { runs++ }
		_, err := h.release(false)

		if err != nil || runs != 1 {
			t.Errorf("got %d runs and %v, want one run", runs, err)
		}
	})
}

// A command with the same before script takes the hold over, but cannot drop its health script by omitting it.
func TestHoldKeepsItsHealthScript(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		h.breakByPatching("local")

		later := holdOf(fleet.HoldByPatch, "q", "")
		later.Before.Text = "out p"
		_, err := h.change(later)

		if err == nil {
			t.Error("the change succeeded on a sick host")
		}
		h.expect("a later installation", "out p, local, in q, local, out p", "patch command q (the health check failed)")
	})
}

func TestSickHostIsCheckedOutOfService(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		h.breakByPatching("local")
		h.sickInService = 0

		for start := time.Now(); time.Since(start) < 50*time.Minute; time.Sleep(time.Minute) {
			h.wantFailure(h.retry("p"))
		}
		h.expect("retries within the hour", "local", heldByPatch)

		for start := time.Now(); time.Since(start) < 24*time.Hour; time.Sleep(10 * time.Minute) {
			h.wantFailure(h.retry("p"))
		}
		if limit := 5 * (trialTime + 3*time.Second); h.sickInService == 0 || h.sickInService > limit {
			t.Errorf("the sick host was in service for %s in a day, want a few trials, and at most %s", h.sickInService, limit)
		}
	})
}

func TestCheckThatNeedsTheLoadBalancer(t *testing.T) {
	for name, trial := range map[string]func(h *testHost) (Result, error){
		"a person releases it": func(h *testHost) (Result, error) { return h.release(false) },
		"an hour has passed": func(h *testHost) (Result, error) {
			time.Sleep(firstTrialWait)
			return h.retry("p")
		},
	} {
		onHost(t, func(t *testing.T, h *testHost) {
			h.breakByPatching("balanced")
			h.sick = false

			_, err := h.retry("p")
			if err == nil || !strings.Contains(err.Error(), "fleet node release") {
				t.Errorf("%s: an early retry returned %v, want advice", name, err)
			}
			_, err = trial(h)

			testcheck.NoError(t, err)
			h.expect(name, "balanced, in p, balanced", "")
		})
	}
}

func TestCancellationDrainsAgain(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		hold := holdOf(fleet.HoldByPatch, "p", "local")
		h.take(hold)
		h.sick = true
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()

		h.wantFailure(h.try(ctx, Attempt{Own: hold}))

		h.expect("after a timeout during the check", "out p, in p, local, out p", heldByPatch)
	})
}

func TestRecoveryDrainsAgain(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		hold := holdOf(fleet.HoldByAssociation, "app", "local")
		h.take(hold)
		h.sick = true
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		h.wantFailure(h.try(ctx, Attempt{Own: hold, Resumes: true}))

		testcheck.NoError(t, h.Recover(t.Context()))

		h.expect("after an agent restart during the check", "out app, in app, local, out app", "association app (in progress)")
	})
}

func TestUnfitHostRunsNoScript(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		hold := holdOf(fleet.HoldByPatch, "p", "local")
		h.take(hold)

		h.wantFailure(h.try(t.Context(), Attempt{Own: hold, Problem: "db failed", Unfit: "services are down"}))

		h.expect("after a failed change", "out p", "patch command p (services are down)")
	})
}

func TestFailingAfterScriptUndoesTheOthers(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		person := holdOf(fleet.HoldByPerson, "ada", "")
		person.After.Text = "fail"
		h.take(person)
		h.wantSuccess(h.change(holdOf(fleet.HoldByReboot, "r", "")))

		h.wantFailure(h.release(false))
		const failure = " (the --after script of ada failed)"
		h.expect("the release", "out ada, out r, in r, fail, out ada, out r", "ada"+failure+", reboot command r"+failure)

		_, err := h.release(true)
		testcheck.NoError(t, err)
		h.expect("a forced release", "in r, fail", "")
	})
}

func TestWithdrawnScriptIsNotRepeated(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		h.breakByPatching("local")
		h.sick = false

		_, err := h.try(t.Context(), Attempt{Retries: func(*Hold) bool { return true }, Withdrawn: map[string]string{"p": "revoked"}})

		if err == nil || !strings.Contains(err.Error(), "not repeated: revoked") {
			t.Errorf("got %v, want a refusal with the reason", err)
		}
		h.expect("a retry", "", "patch command p (a script cannot be repeated)")
	})
}

// Owners take and end holds in random order, on a host that falls sick and recovers. Some attempts time out,
// or die with the agent. The load balancer is the witness.
func TestHeldHostIsNeverInService(t *testing.T) {
	for seed := range uint64(8) {
		onHost(t, func(t *testing.T, h *testHost) {
			random := rand.New(rand.NewPCG(seed, 0))
			owners := []*Hold{
				holdOf(fleet.HoldByPatch, "p", "local"),
				holdOf(fleet.HoldByReboot, "r", ""),
				holdOf(fleet.HoldByAssociation, "app", "balanced"),
				holdOf(fleet.HoldByPerson, "ada", ""),
			}
			working := map[*Hold]bool{}
			h.during = func(script string) {
				if strings.HasPrefix(script, "in ") && len(working) > 0 {
					t.Fatalf("seed %d: %q ran while an owner was at work", seed, script)
				}
			}

			for step := range 100 {
				owner := owners[random.IntN(len(owners))]
				h.sick = random.IntN(3) == 0
				limit := []time.Duration{5 * time.Second, time.Hour}[random.IntN(2)]
				ctx, cancel := context.WithTimeout(t.Context(), limit)

				switch {
				case working[owner]:
					delete(working, owner)
					dies := random.IntN(4) == 0
					_, err := h.try(ctx, Attempt{Own: owner, Repaired: true, Resumes: dies})
					if errors.Is(err, context.DeadlineExceeded) && dies {
						working[owner] = true
						testcheck.NoError(t, h.Recover(t.Context()))
					}
				case random.IntN(2) == 0:
					working[owner] = true
					h.take(owner)
				default:
					_, _ = h.try(ctx, Attempt{Retries: func(stored *Hold) bool { return stored.Owner == owner.Owner }}) // either result is valid
				}
				cancel()

				if h.Any() == h.inService {
					t.Fatalf("seed %d, step %d: held: %t, in service: %t, after %v", seed, step, h.Any(), h.inService, h.ran)
				}
			}

			// Nothing keeps a healthy host out once all owners are done.
			h.sick = false
			for _, owner := range owners {
				if working[owner] {
					delete(working, owner)
					_, _ = h.try(t.Context(), Attempt{Own: owner, Repaired: true}) // the release below decides
				}
			}
			if _, err := h.release(false); err != nil || !h.inService || h.Any() {
				t.Errorf("seed %d: the release returned %v; in service: %t", seed, err, h.inService)
			}
		})
	}
}

// storedHolds is a file of format 1, which every later release must read.
const storedHolds = `{"Format":1,"Holds":[{"Kind":"patch","Owner":"p","Since":"2027-01-10T02:14:00Z","Before":{"Text":"out p","From":"p"},` +
	`"After":{"Text":"in p","From":"p"},"Health":{"Text":"local","From":"p"},"Failure":"the health check failed","Sick":true,` +
	`"Trials":1,"LastTrial":"2027-01-10T02:16:00Z"}]}`

func TestStoredHolds(t *testing.T) {
	onHost(t, func(t *testing.T, h *testHost) {
		path := filepath.Join(h.Dir, holdsFile)
		h.inService = false
		for _, damaged := range []string{"", "{}", `{"Format":2}`, `{"Format":1,"Holds":[null]}`, storedHolds[:50]} {
			testcheck.NoError(t, os.WriteFile(path, []byte(damaged), 0o600))
			if result, err := h.release(false); err == nil || !result.Held {
				t.Errorf("%q: got %+v and %v, want an error", damaged, result, err)
			}
		}

		testcheck.NoError(t, os.WriteFile(path, []byte(storedHolds), 0o600))
		h.expect("the stored file", "", heldByPatch)
		h.wantSuccess(h.retry("p"))
		h.expect("a retry", "local, in p, local", "")
	})
}

func FuzzParseRecord(f *testing.F) {
	f.Add([]byte(storedHolds))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := parseRecord(b)
		if err == nil && (len(r.summaries()) > fleet.MaxHolds || slices.Contains(r.Holds, nil)) {
			t.Errorf("accepted %+v", r)
		}
	})
}
