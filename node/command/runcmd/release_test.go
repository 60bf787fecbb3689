package runcmd

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// staged returns the n-th command as a staged command that is valid for an hour.
func (w *world) staged(n int, doc string) *order {
	o := w.shell(n, "true")
	if doc != "" {
		o = w.order(n, doc, nil)
	}
	o.ticket.Kind = ticket.KindStaged
	o.ticket.NotAfter, o.ticket.Expires = w.begin.Add(time.Hour).UnixNano(), w.begin.Add(2*time.Hour).UnixNano()
	return o
}

// turn returns a Release for the n-th command, valid for a minute from now.
func (w *world) turn(n int, change ...func(*ticket.Release)) *ticket.Release {
	o := w.staged(n, "").ticket
	r := &ticket.Release{
		Version: ticket.ReleaseVersion, Fleet: o.Fleet, Epoch: o.Epoch, Command: o.Command, Attempt: o.Attempt,
		Targets: o.Targets, Root: o.Root, Released: time.Now().UnixNano(), StartBy: time.Now().Add(time.Minute).UnixNano(),
		Indexes: []uint32{w.index},
	}
	for _, f := range change {
		f(r)
	}
	return r
}

func (h *host) release(t testing.TB, r *ticket.Release) Answer {
	t.Helper()
	a, err := h.Release(t.Context(), ticket.SignRelease(h.w.voters[2], r))
	if err != nil {
		t.Fatalf("release: %v", err)
	}
	return a
}

func TestStagedWaitsForItsTurn(t *testing.T) {
	c := &children{do: sleeping(10 * time.Second)}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		d := w.delivery(w.staged(1, ""))
		if a := h.release(t, w.turn(1)); a.State != NotHere {
			t.Errorf("released before delivery: %+v", a)
		}
		for range 2 {
			if a := h.deliver(t, d); a.State != Staged {
				t.Fatalf("delivered: %+v", a)
			}
		}
		h.deliver(t, w.delivery(w.shell(2, "sleep"))) // others are not held up
		time.Sleep(30 * time.Minute)
		if n := c.count(); n != 1 || h.Open() != 1 {
			t.Fatalf("%d ran, %d are open; want one of each", n, h.Open())
		}
		before := time.Now()
		if a := h.release(t, w.turn(1)); a.State != Accepted || time.Since(before) != 0 {
			t.Errorf("released: %+v after %s", a, time.Since(before))
		}
		if a := h.release(t, w.turn(1)); a.State != Accepted {
			t.Errorf("released again: %+v", a)
		}
		if a := h.deliver(t, d); a.State != Accepted {
			t.Errorf("delivered while it runs: %+v", a)
		}
		h.reports(t, 2)
		if a := h.release(t, w.turn(1)); a.State != Done || stateOf(t, a) != fleet.Success || c.count() != 2 {
			t.Errorf("released after its end: %+v; %d ran", a, c.count())
		}
		if a := h.release(t, w.turn(2)); a.State != Done {
			t.Errorf("release of an unstaged command: %+v", a)
		}
	})
}

func TestForgedReleasesStartNothing(t *testing.T) {
	c := &children{}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		h.deliver(t, w.delivery(w.staged(1, "")))
		sign := func(key identity.PrivateKey, change ...func(*ticket.Release)) []byte {
			return ticket.SignRelease(key, w.turn(1, change...))
		}
		voter := w.voters[0]
		altered := sign(voter)
		altered[len(altered)-80]++
		for name, b := range map[string][]byte{
			"nothing":             nil,
			"not signed":          append(w.turn(1).Bytes(), make([]byte, 72)...),
			"by an agent":         sign(w.host),
			"altered":             altered,
			"for others":          sign(voter, func(r *ticket.Release) { r.Indexes = []uint32{0, 1} }),
			"for other targets":   sign(voter, func(r *ticket.Release) { r.Root[0]++ }),
			"for more targets":    sign(voter, func(r *ticket.Release) { r.Targets++ }),
			"of another fleet":    sign(voter, func(r *ticket.Release) { r.Fleet = fleet.IDOf(keyOfSeed(2).Public()) }),
			"of another epoch":    sign(voter, func(r *ticket.Release) { r.Epoch++ }),
			"of a voter that was": sign(keyOfSeed(13)),
			"until after its end": sign(voter, func(r *ticket.Release) { r.StartBy = w.staged(1, "").ticket.NotAfter + 1 }),
			"from before it was":  sign(voter, func(r *ticket.Release) { r.Released = w.staged(1, "").ticket.Created - 1 }),
		} {
			a, err := h.Release(t.Context(), b)
			if err != nil || a.State != Refused || a.Result != nil || a.Reason == "" {
				t.Errorf("%s: %+v, %v", name, a, err)
			}
		}
		for name, change := range map[string]func(*ticket.Release){
			"another command": func(r *ticket.Release) { r.Command = commandID(2) },
			"another attempt": func(r *ticket.Release) { r.Attempt = 2 },
		} {
			if a, err := h.Release(t.Context(), sign(voter, change)); err != nil || a.State != NotHere {
				t.Errorf("%s: %+v, %v", name, a, err)
			}
		}
		if a := h.release(t, w.turn(1, func(r *ticket.Release) { r.Released += int64(Skew + time.Second); r.StartBy += int64(10 * time.Minute) })); a.State != NotReady {
			t.Errorf("future-dated release: %+v", a)
		}
		h.clock.set(0, true)
		if a := h.release(t, w.turn(1)); a.State != NotReady {
			t.Errorf("without the time of the fleet: %+v", a)
		}
		h.clock.set(0, false)
		synctest.Wait()
		if c.count() != 0 || h.Open() != 1 {
			t.Errorf("%d ran", c.count())
		}
		if a := h.release(t, w.turn(1)); a.State != Accepted && a.State != Done {
			t.Errorf("after all that: %+v", a)
		}
		h.reports(t, 1)
	})
}

// A host signs a timeout result if its release arrives too late or never.
func TestStagedIsTooLate(t *testing.T) {
	c := &children{}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		h.deliver(t, w.delivery(w.staged(1, "")))
		h.deliver(t, w.delivery(w.staged(2, "")))
		late := w.turn(1)
		time.Sleep(time.Minute + 1)
		a := h.release(t, late)
		if r, err := ticket.ParseResult(a.Result); a.State != Done || err != nil || r.State != fleet.DeliveryTimedOut || !strings.Contains(r.Reason, "missed the start deadline") {
			t.Errorf("its turn was over: %+v, %+v", a, r)
		}
		if a := h.release(t, w.turn(1)); a.State != Done || stateOf(t, a) != fleet.DeliveryTimedOut {
			t.Errorf("another turn after that: %+v", a)
		}
		h.reports(t, 1)
		time.Sleep(59 * time.Minute)
		results, _ := h.reports(t, 2)
		if r := results[1]; r.State != fleet.DeliveryTimedOut || !strings.Contains(r.Reason, "still waiting under rate control") || r.Command != commandID(2) {
			t.Errorf("no turn: %+v", r.Result)
		}
		if c.count() != 0 || h.Open() != 0 {
			t.Errorf("%d ran, %d are open", c.count(), h.Open())
		}
	})
}

func TestCancelWhileStaged(t *testing.T) {
	c := &children{}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		h.deliver(t, w.delivery(w.staged(1, "")))
		o := w.staged(1, "").ticket
		times := func(c *ticket.Cancel) { c.NotAfter, c.Expires = o.NotAfter, o.Expires }
		if a := h.cancel(t, w.cancellation(1, times)); a.State != Done || stateOf(t, a) != fleet.Cancelled {
			t.Errorf("cancelled: %+v", a)
		}
		if a := h.release(t, w.turn(1)); a.State != Done || stateOf(t, a) != fleet.Cancelled {
			t.Errorf("released after that: %+v", a)
		}
		if h.reports(t, 1); c.count() != 0 {
			t.Errorf("%d ran", c.count())
		}
	})
}

// A release is held only in memory, so a busy host answers Staged until the command starts or
// its deadline passes.
func TestReleasedOnABusyHost(t *testing.T) {
	c := &children{do: sleeping(30 * time.Second)}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		for n := 1; n <= DefaultMaxParallel; n++ {
			h.deliver(t, w.delivery(w.shell(n, "sleep")))
		}
		for _, n := range []int{11, 12} {
			h.deliver(t, w.delivery(w.staged(n, "")))
		}
		before := time.Now()
		soon := w.turn(12, func(r *ticket.Release) { r.StartBy = time.Now().Add(20 * time.Second).UnixNano() })
		if a := h.release(t, w.turn(11)); a.State != Staged || time.Since(before) != beginWait {
			t.Errorf("%+v after %s", a, time.Since(before))
		}
		if a := h.release(t, soon); a.State != Staged {
			t.Errorf("%+v", a)
		}
		time.Sleep(30 * time.Second)
		if a := h.release(t, w.turn(11)); a.State != Accepted {
			t.Errorf("when there is room: %+v", a)
		}
		results, _ := h.reports(t, DefaultMaxParallel+2)
		for _, r := range results {
			if late := r.State == fleet.DeliveryTimedOut; late != (r.Command == commandID(12)) || !late && r.State != fleet.Success {
				t.Errorf("%s: %s, %s", r.Command, r.State, r.Reason)
			}
		}
	})
}

func TestStagedBound(t *testing.T) {
	c := &children{do: sleeping(time.Second)}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		for n := 1; n <= DefaultMaxQueue; n++ {
			h.deliver(t, w.delivery(w.staged(n, "")))
		}
		if a := h.deliver(t, w.delivery(w.staged(500, ""))); a.State != NotReady {
			t.Errorf("another staged command: %+v", a)
		}
		if a := h.deliver(t, w.delivery(w.shell(501, "x"))); a.State != Accepted {
			t.Errorf("an unstaged command: %+v", a)
		}
		h.reports(t, 1)
	})
}

// TestStagedAndCrash restarts from truncated journals of a staged command. In every case a
// resent Release starts the command once, and it never starts without one.
func TestStagedAndCrash(t *testing.T) {
	for _, idempotent := range []bool{false, true} {
		t.Run(fmt.Sprintf("idempotent %v", idempotent), func(t *testing.T) { stagedAndCrash(t, idempotent) })
	}
}

func stagedAndCrash(t *testing.T, idempotent bool) {
	c := &children{}
	w := newWorld(time.Now().Round(0))
	doc := fmt.Sprintf(`{"schemaVersion":"2.2","idempotent":%v,"mainSteps":[
		{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["x"]}}]}`, idempotent)
	d := w.delivery(w.staged(1, doc))
	dir := t.TempDir()
	h := w.newHost(t, dir, func(cfg *Config) { cfg.Starter = c.start })
	beginning := h.journal.Size()
	h.start()
	h.deliver(t, d)
	h.release(t, w.turn(1))
	h.reports(t, 1)
	h.halt(t)
	whole, err := os.ReadFile(filepath.Join(dir, "journal"))
	if err != nil {
		t.Fatal(err)
	}
	type state struct{ accepted, starts, finished bool }
	seen := map[state]bool{}
	for _, cut := range cuts(whole, int(beginning)) {
		crashed := t.TempDir()
		testcheck.NoError(t, os.WriteFile(filepath.Join(crashed, "journal"), whole[:cut], 0o600))
		again := &children{}
		h := w.newHost(t, crashed, func(cfg *Config) {
			cfg.Starter = again.start
			cfg.Kill = func(context.Context, process.Identity) (int, error) { return 1, nil }
			cfg.Boot = func() (string, error) { return "boot", nil }
		})
		e, accepted := h.journal.Lookup(commandKey(1))
		at := state{accepted, e.Starts > 0, e.Finished != nil}
		seen[at] = true
		h.start()
		want, runs := fleet.Success, 1
		switch {
		case at.finished:
			runs = 0
		case at.starts && !idempotent:
			want, runs = fleet.Interrupted, 0
		}
		if !at.accepted {
			if a := h.release(t, w.turn(1)); a.State != NotHere {
				t.Errorf("cut at %d: released: %+v", cut, a)
			}
			h.deliver(t, d)
		}
		if !at.starts {
			if a := h.deliver(t, d); a.State != Staged {
				t.Errorf("cut at %d: delivered again: %+v", cut, a)
			}
			if n := again.count(); n != 0 {
				t.Errorf("cut at %d: it ran before its turn", cut)
			}
		}
		for range 2 {
			h.release(t, w.turn(1))
		}
		if e.Acknowledged == 0 {
			if results, _ := h.reports(t, 1); len(results) != 1 || results[0].State != want {
				t.Errorf("cut at %d, %+v: %s, want %s", cut, at, results[0].State, want)
			}
		}
		if n := again.count(); n != runs {
			t.Errorf("cut at %d, %+v: it ran %d times, want %d", cut, at, n, runs)
		}
		h.halt(t)
	}
	for _, s := range []state{{}, {accepted: true}, {accepted: true, starts: true}, {true, true, true}} {
		if !seen[s] {
			t.Errorf("no crash in state %+v", s)
		}
	}
}

// An interrupted idempotent command restarts only before its release's deadline. After that,
// another host may have its concurrency slot.
func TestIdempotentRestartRespectsReleaseDeadline(t *testing.T) {
	w := newWorld(time.Now().Round(0))
	dir := t.TempDir()
	d := w.delivery(w.staged(1, `{"schemaVersion":"2.2","idempotent":true,"mainSteps":[
		{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["x"]}}]}`))
	h := w.newHost(t, dir, nil)
	h.deliver(t, d)
	testcheck.NoError(t, h.journal.Start(commandKey(1), 1, w.begin.Add(time.Minute).UnixNano()))
	_, _ = h.journal.Close(), h.blobs.Close()
	c := &children{}
	h = w.newHost(t, dir, func(cfg *Config) { cfg.Starter = c.start })
	h.clock.set(2*time.Minute, false) // long before the ticket's end
	h.start()
	if results, _ := h.reports(t, 1); results[0].State != fleet.Interrupted || c.count() != 0 {
		t.Errorf("%s, and it ran %d times", results[0].State, c.count())
	}
}

// The leader may have given up on an interrupted plan, so it does not run again, even before the deadline.
func TestStagedPlanDoesNotStartOver(t *testing.T) {
	const idempotent = `{"schemaVersion":"2.2","idempotent":true,"mainSteps":[
		{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["x"]}}]}`
	for want, parameters := range map[fleet.InvocationState]map[string][]string{
		fleet.Success:     nil,
		fleet.Interrupted: {document.DryRunOnly: {"true"}},
	} {
		w, dir := newWorld(time.Now().Round(0)), t.TempDir()
		o := w.order(1, idempotent, parameters)
		o.ticket.Kind = ticket.KindStaged
		h := w.newHost(t, dir, nil)
		h.deliver(t, w.delivery(o))
		testcheck.NoError(t, h.journal.Start(commandKey(1), 1, w.begin.Add(time.Minute).UnixNano()))
		_, _ = h.journal.Close(), h.blobs.Close()

		h = w.newHost(t, dir, func(cfg *Config) { cfg.Starter = new(children).start })
		h.start()
		if results, _ := h.reports(t, 1); results[0].State != want {
			t.Errorf("with the parameters %v: got %s, want %s", parameters, results[0].State, want)
		}
	}
}

// Deliveries, releases, cancels and deadlines race. Each command runs at most once, and only
// if it was released.
func TestStagedRaces(t *testing.T) {
	for seed := range uint64(30) {
		c := &children{do: sleeping(time.Second)}
		simulate(t, c, func(t *testing.T, w *world, h *host) {
			r := rand.New(rand.NewPCG(seed, 5))
			const n = 8
			released := map[journal.Key]bool{}
			var calls []func()
			for i := 1; i <= n; i++ {
				o := w.staged(i, "")
				times := func(c *ticket.Cancel) { c.NotAfter, c.Expires = o.ticket.NotAfter, o.ticket.Expires }
				calls = append(calls, func() { _, _ = h.Deliver(t.Context(), w.delivery(o)) }, func() { _, _ = h.Deliver(t.Context(), w.delivery(o)) })
				if i%2 == 0 {
					released[commandKey(i)] = true
					for range 3 {
						turn := ticket.SignRelease(w.voters[1], w.turn(i))
						calls = append(calls, func() { _, _ = h.Release(t.Context(), turn) })
					}
				}
				if i%3 == 0 {
					cancel := w.cancellation(i, times)
					calls = append(calls, func() { _, _ = h.Cancel(t.Context(), cancel) })
				}
			}
			r.Shuffle(len(calls), func(i, j int) { calls[i], calls[j] = calls[j], calls[i] })
			done := make(chan struct{})
			for _, call := range calls {
				wait := time.Duration(r.IntN(2000)) * time.Millisecond
				go func() { time.Sleep(wait); call(); done <- struct{}{} }()
			}
			for range calls {
				<-done
			}
			for i := 1; i <= n; i++ { // commands whose release was lost or arrived before the delivery
				if released[commandKey(i)] {
					h.release(t, w.turn(i))
				}
			}
			time.Sleep(time.Hour)
			synctest.Wait()
			runs := 0
			for i := 1; i <= n; i++ {
				e, ok := h.journal.Lookup(commandKey(i))
				if !ok || e.Finished == nil {
					t.Errorf("seed %d: command %d has not ended: %+v", seed, i, e)
					continue
				}
				if e.Starts > 1 || e.Starts > 0 && !released[commandKey(i)] {
					t.Errorf("seed %d: command %d was started %d times, released %v", seed, i, e.Starts, released[commandKey(i)])
				}
				runs += e.Starts
			}
			if c.count() > runs || h.Open() != 0 {
				t.Errorf("seed %d: %d ran, %d were started, %d are open", seed, c.count(), runs, h.Open())
			}
		})
	}
}
