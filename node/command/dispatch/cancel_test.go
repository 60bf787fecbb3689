package dispatch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// cancel has the operator cancel a command on some hosts, or on all.
func (w *world) cancel(c *fleet.Command, hosts ...int) {
	w.t.Helper()
	req := entry.CancelCommandV1{CommandId: string(c.ID)}
	for _, n := range hosts {
		req.InstanceIds = append(req.InstanceIds, string(node(n)))
	}
	request, err := json.Marshal(req)
	testcheck.NoError(w.t, err)

	now := time.Now()
	var nonce [16]byte
	w.set(func() { nonce = [16]byte{15: 1, 14: byte(len(w.entries)), 13: byte(len(w.entries) >> 8)} })
	proof := identity.SignProof(operatorKey, identity.Proof{
		Fleet: fleetID, Operator: "ada", Operation: "CancelCommand", Body: fleet.Sum(request),
		Nonce: nonce, NotAfter: now.Add(5 * time.Minute).UnixNano(),
	})
	w.must(&entry.CancelCommand{Authority: entry.Authority{Stamp: now.UnixNano(), Request: request, Proof: proof}})
}

// stops answers like a host that has the command and is stopping it.
func stops(int, *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
	return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
}

// done returns a host's response with a result in state s.
func (w *world) done(c *fleet.Command, n int, s fleet.InvocationState) *rpc.DeliverResponse {
	return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: w.result(c, n, func(r *ticket.Result) { r.State = s })}
}

// cancelledAt returns the times at which cancels were sent to a host.
func (w *world) cancelledAt(n int) (at []time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.cancels {
		if d.host == n {
			at = append(at, d.at)
		}
	}
	return at
}

// checkCancel verifies a cancel request as a host would.
func checkCancel(t *testing.T, w *world, c *fleet.Command, n int, req *rpc.CancelRequest) *ticket.SignedCancel {
	t.Helper()
	s, err := ticket.ParseSignedCancel(req.Cancel)
	if err == nil {
		err = s.Verify(w.store().Trust())
	}
	if err == nil {
		err = req.Validate()
	}
	if err != nil {
		t.Errorf("the cancel is invalid: %v", err)
		return &ticket.SignedCancel{}
	}

	if s.Command != c.ID || s.Attempt != c.Attempt {
		t.Errorf("the cancel is for %s attempt %d, want %s attempt %d", s.Command, s.Attempt, c.ID, c.Attempt)
	}
	if got, want := [3]int64{s.Created, s.NotAfter, s.Expires}, [3]int64{c.Created, c.NotAfter, c.Expires}; got != want {
		t.Errorf("the cancel has the times %v, want the command's %v", got, want)
	}
	if !ticket.VerifyPath(s.Root, s.Targets, req.Index, node(n), req.Path) || !s.Covers(req.Index) {
		t.Errorf("host %d is not covered by %+v as target %d", n, s.Cancel, req.Index)
	}
	return s
}

// A cancel goes at once to each host that it names and that has not finished. The host's own result
// decides its row, even if that is a failure.
func TestCancel(t *testing.T) {
	simulate(t, "all", 4, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			switch n {
			case 0:
				return nil, errNoHost
			case 2:
				return w.done(c, 2, fleet.Success), nil
			}
			return accepts(n, req)
		}
		w.stop = func(n int, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			if s := checkCancel(t, w, c, n, req); len(s.Indexes) != 0 {
				t.Errorf("a cancel of all names the targets %v, want none", s.Indexes)
			}
			switch n {
			case 0: // never delivered
				return w.done(c, 0, fleet.Cancelled), nil
			case 3: // finished just before the cancel
				return w.done(c, 3, fleet.Failed), nil
			}
			return stops(n, req)
		}

		d, _ := w.lead()
		time.Sleep(2 * time.Second)
		w.cancel(c)
		synctest.Wait()

		want := map[int]fleet.InvocationState{0: fleet.Cancelled, 1: fleet.CancelInProgress, 2: fleet.Success, 3: fleet.Failed}
		for n, s := range want {
			w.wantState(c, n, s)
			// Only host 2 is known to have finished.
			if sent := len(w.cancelledAt(n)) > 0; sent != (n != 2) {
				t.Errorf("a cancel was sent to host %d: %t, want %t", n, sent, n != 2)
			}
		}

		// The command ends when host 1 has stopped.
		time.Sleep(time.Second)
		_, err := d.Report(t.Context(), node(1), w.result(c, 1, func(r *ticket.Result) { r.State = fleet.Cancelled }), nil)
		testcheck.NoError(t, err)
		if c = w.store().Command(c.ID); c.Open() || c.Count(fleet.Cancelled) != 2 {
			t.Errorf("got the command %+v, want it ended with 2 hosts cancelled", c)
		}

		before := len(w.delivered(0))
		time.Sleep(time.Hour)
		if n := len(w.delivered(0)) - before; n != 0 {
			t.Errorf("got %d deliveries after the command ended, want 0", n)
		}
		for _, kind := range []entry.Kind{entry.KindExpire, entry.KindMint} {
			if n := len(w.proposals(kind)); n != 0 {
				t.Errorf("got %d %s entries, want 0", n, kind)
			}
		}
	})

	simulate(t, "some", 3, func(t *testing.T, w *world) {
		c := w.send(1)
		w.stop = func(n int, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			if s := checkCancel(t, w, c, n, req); !slices.Equal(s.Indexes, []uint32{req.Index}) {
				t.Errorf("a cancel of target %d names %v, want only that target", req.Index, s.Indexes)
			}
			return w.done(c, n, fleet.Cancelled), nil
		}

		w.lead()
		time.Sleep(time.Second)
		w.cancel(c, 1)
		synctest.Wait()
		w.wantState(c, 1, fleet.Cancelled)
		w.wantState(c, 0, fleet.Pending)

		// The others still run it when they become reachable.
		w.set(func() { w.host = accepts })
		time.Sleep(10 * time.Second)
		for _, n := range []int{0, 2} {
			w.wantState(c, n, fleet.InProgress)
			if at := w.cancelledAt(n); len(at) != 0 {
				t.Errorf("host %d was cancelled at %v, want never", n, at)
			}
		}
	})

	simulate(t, "many", 600, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = accepts
		w.stop = func(n int, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			time.Sleep(100 * time.Millisecond)
			return w.done(c, n, fleet.Cancelled), nil
		}
		w.lead()
		w.until("accepted", func() bool { return w.states(c)[fleet.InProgress] == 600 })

		w.cancel(c)
		begin := time.Now()
		w.until("ended", w.ended(c))

		w.wantCount(c, fleet.Cancelled, 600)
		if took := time.Since(begin); took > 2*time.Second {
			t.Errorf("the cancel took %s, want at most 2s", took)
		}
	})
}

// While an unreachable host may still be running the command, its row stays Cancelling and the
// cancel is retried.
func TestCancelUnreachable(t *testing.T) {
	simulate(t, "", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = onlySecondAccepts
		w.lead()
		time.Sleep(10 * time.Second)

		w.cancel(c)
		w.until("ended", w.ended(c))

		// Host 0 never got the command, so it counts as cancelled once it can no longer start. The
		// outcome on host 1 stays unknown.
		var at []time.Duration
		for _, p := range w.proposals(entry.KindExpire) {
			at = append(at, p.at)
		}
		wantTimes(t, "expired", at, []time.Duration{time.Minute + Skew + 1, time.Duration(c.Expires-c.Created) + Skew + 1})
		w.wantState(c, 0, fleet.Cancelled)
		w.wantState(c, 1, fleet.DeliveryTimedOut)

		for n := range 2 {
			tries := w.cancelledAt(n)
			if len(tries) < 10 || tries[0] != 10*time.Second {
				t.Errorf("cancels to host %d at %v, want at least 10, starting at 10s", n, tries)
			}
			for i, at := range tries[1:] {
				if at-tries[i] > maxRetry {
					t.Errorf("host %d had no cancel from %s to %s, want one every %s", n, tries[i], at, maxRetry)
				}
			}
		}
	})
}

// A host that answers "not ready" or refuses without a signature is asked
// again, with the newest trust.json.
func TestCancelNotReady(t *testing.T) {
	for name, resp := range map[string]*rpc.DeliverResponse{
		"not ready": {State: rpc.DeliverNotReady}, "refused": {State: rpc.DeliverRefused, Reason: "no voter signed it"},
	} {
		simulate(t, name, 1, func(t *testing.T, w *world) {
			c := w.send(1)
			w.stop = func(n int, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
				if len(req.Trust) == 0 {
					return resp, nil
				}
				return w.done(c, n, fleet.Cancelled), nil
			}
			w.lead()
			synctest.Wait()

			w.cancel(c)
			time.Sleep(time.Second)

			wantTimes(t, "cancels", w.cancelledAt(0), seconds(0, 0)) // at once, with the trust.json
			w.wantState(c, 0, fleet.Cancelled)
		})
	}
}

// A host that is slow to stop is asked again without filling the log.
func TestCancelSlowHost(t *testing.T) {
	simulate(t, "", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host, w.stop = accepts, stops
		w.lead()
		time.Sleep(time.Second)

		w.cancel(c)
		time.Sleep(30 * time.Second)

		if n := len(w.cancelledAt(0)); n < 4 || n > 8 {
			t.Errorf("got %d cancels in 30 s, want 4 to 8", n)
		}
		if n := len(w.proposals(entry.KindResults)); n != 1 {
			t.Errorf("%d entries say that the host has it, want 1", n)
		}
	})
}

// A delivery that hangs does not hold up the cancel, and its late answer does
// not hide it.
func TestCancelOvertakesADelivery(t *testing.T) {
	simulate(t, "", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		cfg := w.config()
		cfg.Deliver = func(ctx context.Context, _ fleet.NodeID, _ *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			<-ctx.Done()
			return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
		}

		w.stop = stops
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- New(cfg).Lead(ctx) }()
		time.Sleep(time.Second)

		w.cancel(c)
		time.Sleep(time.Second)

		if at := w.cancelledAt(0); len(at) == 0 || at[0] != time.Second {
			t.Errorf("cancels at %v, want the first at 1s", at)
		}
		w.wantState(c, 0, fleet.CancelInProgress)

		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Lead: %v", err)
		}
	})
}

// A new leader delivers the cancel, even if the previous one never sent it.
func TestCancelNewLeader(t *testing.T) {
	simulate(t, "", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = onlySecondAccepts
		_, stop := w.lead()
		time.Sleep(time.Second)
		stop()

		w.cancel(c) // the leader dies after the commit
		w.stop = func(n int, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			return w.done(c, n, fleet.Cancelled), nil
		}
		w.lead()
		time.Sleep(time.Second)

		w.wantCount(c, fleet.Cancelled, 2)
		if w.store().Command(c.ID).Open() {
			t.Error("the command is open, want it ended")
		}
		if n := len(w.delivered(0)); n != 3 {
			t.Errorf("got %d deliveries, want only the first leader's 3", n)
		}
	})
}

// The leader cannot sign a cancel for five seconds. It keeps trying, and sends the cancel once it can.
func TestCancelIsSignedLater(t *testing.T) {
	simulate(t, "", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = accepts
		w.stop = func(n int, _ *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			return w.done(c, n, fleet.Cancelled), nil
		}

		cfg := w.config()
		sign := cfg.SignCancel
		cfg.SignCancel = func(c *fleet.Command, indexes []uint32) ([]byte, error) {
			if w.now() < 5*time.Second {
				return nil, fleet.Errorf(fleet.Unavailable, "this host does not vote")
			}
			return sign(c, indexes)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		time.AfterFunc(time.Second, func() { w.cancel(c) })
		if err := New(cfg).Lead(ctx); err != nil {
			t.Errorf("Lead: %v", err)
		}

		if at := w.cancelledAt(0); len(at) != 1 || at[0] < 5*time.Second || at[0] > 6*time.Second {
			t.Errorf("cancels at %v, want one between 5s and 6s", at)
		}
	})
}

// agent is an in-memory model of a host's guarantees: at most one start, none after an
// acknowledged cancel, and one immutable result.
type agent struct {
	runs        int
	cancelAcked bool                  // a cancel was answered
	has         bool                  // has the command
	ends        time.Time             // when its run ends
	result      fleet.InvocationState // 0: none yet
	tombstoned  bool                  // canceled before delivery
	crashed     bool                  // crashed while running
}

// TestDispatchAgainstModel randomly changes leaders, drops messages and cancels commands.
// Every row must reach one final state: Success or Failed only if the command ran, and
// Cancelled only if the host reported it or can no longer start.
func TestDispatchAgainstModel(t *testing.T) {
	rounds := testcheck.Size[uint64](10, 63)
	met := map[fleet.InvocationState]int{}
	for seed := range rounds {
		simulate(t, fmt.Sprintf("seed %d", seed), 6, func(t *testing.T, w *world) { modelRound(t, w, seed, met) })
	}

	for _, s := range []fleet.InvocationState{fleet.Success, fleet.Cancelled, fleet.Interrupted, fleet.DeliveryTimedOut} {
		if met[s] == 0 && !testing.Short() {
			t.Errorf("nothing ended as %s: the rounds test too little (%v)", s, met)
		}
	}
}

// modelRound runs one command on six agents, and adds its final states to met.
func modelRound(t *testing.T, w *world, seed uint64, met map[fleet.InvocationState]int) {
	r := rand.New(rand.NewPCG(seed, 77))
	var mu sync.Mutex // guards r and what follows
	const hosts = 6
	agents := [hosts]*agent{}
	offline := [hosts]bool{}
	for n := range agents {
		agents[n] = &agent{}
		offline[n] = r.IntN(5) == 0
	}

	// Random choice rarely leaves a host both offline and uncanceled until its deadline.
	forgotten := seed%21 == 20 // force that case for host 0
	offline[0] = offline[0] || forgotten
	loss := r.IntN(60) // percent
	c := w.send(1)

	chance := func(percent int) bool { return r.IntN(100) < percent }

	// settle advances an agent to the current time.
	settle := func(a *agent) {
		if a.has && a.result == 0 && !time.Now().Before(a.ends) {
			a.result = fleet.Success
			if a.crashed {
				a.result = fleet.Interrupted
			}
		}
	}

	answer := func(n int, a *agent) *rpc.DeliverResponse {
		if a.result == 0 {
			return &rpc.DeliverResponse{State: rpc.DeliverAccepted}
		}
		return w.done(c, n, a.result)
	}

	// The agents answer deliveries and cancels. Each request and each answer can be lost.
	w.set(func() {
		w.host = func(n int, _ *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			mu.Lock()
			defer mu.Unlock()
			if offline[n] || chance(loss) {
				return nil, errors.New("lost on its way")
			}

			a := agents[n]
			settle(a)
			if !a.has && a.result == 0 {
				if time.Now().UnixNano() > c.NotAfter {
					a.result = fleet.DeliveryTimedOut
				} else {
					a.has, a.crashed = true, chance(10)
					a.ends = time.Now().Add(time.Duration(r.IntN(60)) * time.Second)
					a.runs++
					if a.cancelAcked {
						t.Errorf("host %d started a cancelled command", n)
					}
				}
			}

			if chance(loss) {
				return nil, errors.New("answer lost")
			}
			return answer(n, a), nil
		}

		w.stop = func(n int, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			checkCancel(t, w, c, n, req)
			mu.Lock()
			defer mu.Unlock()
			if offline[n] || chance(loss) {
				return nil, errors.New("lost on its way")
			}

			a := agents[n]
			settle(a)
			a.cancelAcked = true
			switch {
			case a.result != 0:
			case !a.has:
				a.result, a.tombstoned = fleet.Cancelled, true
			default:
				a.result = fleet.Cancelled // killed
			}

			if chance(loss) {
				return nil, errors.New("answer lost")
			}
			return answer(n, a), nil
		}
	})

	// In each step, a host can disconnect or return, the leader can change, or the operator can cancel.
	var d *Dispatcher
	stop := func() {}
	cancelled := [hosts]bool{}
	reported := [hosts]bool{}
	for step := 0; w.store().Command(c.ID).Open(); step++ {
		if step > 3000 {
			t.Fatalf("seed %d: not ended after %s: %v", seed, w.now(), w.states(c))
		}

		mu.Lock()
		what, host, later := r.IntN(40), r.IntN(hosts), time.Duration(r.IntN(3000))*time.Millisecond
		if forgotten {
			host = max(host, 1)
		}
		if what < 3 {
			offline[host] = !offline[host] && chance(50)
		}
		var ready []int // hosts with an unreported result
		for n, a := range agents {
			settle(a)
			if a.result != 0 && !a.tombstoned && a.has && !reported[n] && !offline[n] && !chance(loss) {
				ready = append(ready, n)
			}
		}
		mu.Unlock()

		switch {
		case what == 3 && d != nil:
			stop()
			d = nil
		case d == nil && what < 20:
			d, stop = w.lead()
		case what == 21:
			cancelled[host] = true
			w.cancel(c, host)
		case what == 22 && step > 5 && !forgotten:
			cancelled = [hosts]bool{true, true, true, true, true, true}
			w.cancel(c)
		}

		if d != nil {
			for _, n := range ready {
				ctx, give := context.WithTimeout(t.Context(), time.Minute)
				mu.Lock()
				result := agents[n].result
				mu.Unlock()
				if _, err := d.Report(ctx, node(n), w.result(c, n, func(r *ticket.Result) { r.State = result }), nil); err == nil {
					reported[n] = true
				}
				give()
			}
		}
		time.Sleep(later)
	}
	if d != nil {
		stop()
	}

	// Each row must agree with what its agent did.
	mu.Lock()
	defer mu.Unlock()
	for n, a := range agents {
		index, _ := state.TargetIndex(c, node(n))
		row := w.store().Invocation(c.ID, index)
		met[row.State]++
		byHost := len(row.Signature) > 0
		switch {
		case a.runs > 1:
			t.Errorf("host %d ran it %d times, want at most once", n, a.runs)
		case byHost && row.State != a.result:
			t.Errorf("row %d is %s, the host says %s", n, row.State, a.result)
		case row.State == fleet.Success && (a.runs != 1 || !byHost):
			t.Errorf("row %d is Success, the host ran it %d times", n, a.runs)
		case row.State == fleet.Cancelled && !cancelled[n]:
			t.Errorf("row %d is Cancelled, which nobody asked for", n)
		case row.State == fleet.Cancelled && !byHost && time.Now().UnixNano() <= c.NotAfter+int64(Skew):
			t.Errorf("row %d is Cancelled without a host result, %s after the command was created", n, w.now())
		case !byHost && row.State != fleet.Cancelled && row.State != fleet.DeliveryTimedOut:
			t.Errorf("row %d is %s without a host result", n, row.State)
		}
	}
}
