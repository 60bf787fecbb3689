package dispatch

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A command is delivered to three hosts, and ends with their results. Hosts 0 and 1 report theirs later;
// host 2 answers the delivery with its result.
func TestCommand(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.send(1)
		detail := []byte("what the steps printed")
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			checkDelivery(t, w, c, n, req)
			if n == 2 { // already ran the command and missed the acknowledgement
				return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: w.result(c, 2)}, nil
			}
			return accepts(n, req)
		}

		d, _ := w.lead()
		time.Sleep(time.Second)
		w.wantCount(c, fleet.InProgress, 2)
		w.wantCount(c, fleet.Success, 1)

		// Host 0 succeeds, and host 1 fails with exit code 1.
		for n, s := range []fleet.InvocationState{fleet.Success, fleet.Failed} {
			result := w.result(c, n, func(r *ticket.Result) {
				r.State, r.Code, r.Reason = s, int32(n), "because"
				r.Detail, r.DetailSize = fleet.Sum(detail), uint32(len(detail))
			})
			index, err := d.Report(t.Context(), w.row(n).ID, result, detail)
			if err != nil || index == 0 {
				t.Fatalf("the report of host %d returned %d, %v; want its log index", n, index, err)
			}

			again, err := d.Report(t.Context(), w.row(n).ID, result, nil)
			if err != nil || again != index {
				t.Errorf("the repeated report returned %d, %v; want the same index %d", again, err, index)
			}
			if len(w.copied) != n+1 || w.copied[n] != fleet.Sum(detail) {
				t.Errorf("host %d was answered when %v was copied, want its details copied first", n, w.copied)
			}

			at, _ := state.TargetIndex(c, w.row(n).ID)
			row := w.store().Invocation(c.ID, at)
			if row.State != s || row.Code != int32(n) || row.Reason != "because" {
				t.Errorf("host %d is %s with code %d and reason %q, want %s, %[1]d and because", n, row.State, row.Code, row.Reason, s)
			}
			if row.Detail != fleet.Sum(detail) {
				t.Errorf("host %d has the details %s, want %s", n, row.Detail, fleet.Sum(detail))
			}
			if len(row.Signature) != 64 {
				t.Errorf("host %d has a signature of %d bytes, want 64", n, len(row.Signature))
			}
			if row.Decided != index {
				t.Errorf("the result of host %d was committed at index %d, want %d", n, row.Decided, index)
			}
		}

		c = w.store().Command(c.ID)
		if c.Open() || c.Counts[fleet.Success] != 2 || c.Counts[fleet.Failed] != 1 {
			t.Errorf("got the command %+v, want it ended with 2 successes and 1 failure", c)
		}
		if len(w.kept) != 2 || !bytes.Equal(w.kept[0], detail) {
			t.Errorf("stored the details %q, want %q twice", w.kept, detail)
		}

		// Nothing more happens after its end.
		time.Sleep(time.Hour)
		for n := range 3 {
			wantTimes(t, "deliveries", w.delivered(n), seconds(0))
		}
		if n := len(w.proposals(entry.KindExpire)); n != 0 {
			t.Errorf("got %d proposals to expire it, want 0", n)
		}
	})
}

// checkDelivery verifies a delivery as a host would.
func checkDelivery(t *testing.T, w *world, c *fleet.Command, n int, req *rpc.DeliverRequest) {
	t.Helper()
	signed, err := ticket.ParseSigned(req.Ticket)
	if err != nil {
		t.Errorf("the ticket does not parse: %v", err)
		return
	}
	tk, err := signed.Verify(w.store().Trust())
	if err != nil {
		t.Errorf("the ticket does not verify: %v", err)
		return
	}

	if !ticket.VerifyPath(tk.Root, tk.Targets, req.Index, w.row(n).ID, req.Path) {
		t.Errorf("host %d is not target %d of the ticket", n, req.Index)
	}
	if tk.Command != c.ID || req.DocumentName != c.DocumentName {
		t.Errorf("delivered command %s with the document %q, want %s with %q", tk.Command, req.DocumentName, c.ID, c.DocumentName)
	}
	if tk.Document != fleet.Sum(req.Document) || tk.Parameters != fleet.Sum(req.Parameters) {
		t.Errorf("the ticket %+v does not cover the document %q and the parameters %q", tk, req.Document, req.Parameters)
	}
	if err := req.Validate(); err != nil {
		t.Errorf("the delivery is invalid: %v", err)
	}
}

// An unreachable host is retried with backoff until its start deadline, and its row expires
// once the allowed clock skew has also passed.
func TestUnreachable(t *testing.T) {
	tries := seconds(0, 0.25, 0.75, 1.75, 3.75, 7.75, 15.75, 25.75, 35.75, 45.75, 55.75)

	simulate(t, "one of one", 1, func(t *testing.T, w *world) {
		c := w.send(1)

		w.lead()
		w.until("ended", w.ended(c))

		wantTimes(t, "deliveries", w.delivered(0), tries)
		expire := w.proposals(entry.KindExpire)
		if len(expire) != 1 || expire[0].at != time.Minute+Skew+1 {
			t.Errorf("got the Expire entries %v, want one at %s", expire, time.Minute+Skew+1)
		}
		w.wantState(c, 0, fleet.DeliveryTimedOut)
	})

	simulate(t, "one of two", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = onlySecondAccepts

		w.lead()
		w.until("ended", w.ended(c))

		wantTimes(t, "deliveries", w.delivered(0), tries)
		wantTimes(t, "deliveries", w.delivered(1), seconds(0))

		// An unreached host expires after NotAfter. One that accepted but never reported expires with
		// the command.
		var at []time.Duration
		for _, p := range w.proposals(entry.KindExpire) {
			at = append(at, p.at)
		}
		expires := time.Duration(c.Expires - c.Created)
		wantTimes(t, "expired", at, []time.Duration{time.Minute + Skew + 1, expires + Skew + 1})
		w.wantCount(c, fleet.DeliveryTimedOut, 2)
	})

	simulate(t, "slow to fail", 1, func(t *testing.T, w *world) {
		w.send(1)
		cfg := w.config()
		leads, cancel := context.WithTimeout(t.Context(), 5*deliverTimeout)
		defer cancel()

		// The host never answers.
		tries := 0
		cfg.Deliver = func(ctx context.Context, _ fleet.NodeID, _ *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			begin := time.Now()
			tries++
			<-ctx.Done()
			if took := time.Since(begin); took != deliverTimeout && leads.Err() == nil {
				t.Errorf("a delivery was given up after %s, want %s", took, deliverTimeout)
			}
			return nil, ctx.Err()
		}

		if err := New(cfg).Lead(leads); err != nil {
			t.Errorf("Lead: %v", err)
		}

		if tries < 3 {
			t.Errorf("got %d tries, want at least 3", tries)
		}
	})
}

// For five seconds, a host gives an answer that is neither an acceptance nor a signed result. That decides
// nothing, so the delivery is retried until the host accepts it.
func TestNotReady(t *testing.T) {
	for _, tc := range []struct {
		name       string
		resp       *rpc.DeliverResponse
		sendsTrust bool // an outdated trust.json could explain the answer
	}{
		{"not ready", &rpc.DeliverResponse{State: rpc.DeliverNotReady, Reason: "no fleet time"}, true},
		{"refused without a signature", &rpc.DeliverResponse{State: rpc.DeliverRefused, Reason: "unknown voter"}, true},
		{"done without a signature", &rpc.DeliverResponse{State: rpc.DeliverDone}, true},
		{"garbage instead of a result", &rpc.DeliverResponse{State: rpc.DeliverDone, Result: []byte("\xdd\xff\xff\xff\xff")}, false},
		{"a state of the next release", &rpc.DeliverResponse{State: 9}, false},
	} {
		simulate(t, tc.name, 1, func(t *testing.T, w *world) {
			c := w.send(1)
			w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
				if w.now() < 5*time.Second {
					return tc.resp, nil
				}
				return accepts(n, req)
			}

			w.lead()
			time.Sleep(20 * time.Second)

			want := seconds(0, 0.25, 0.75, 1.75, 3.75, 7.75)
			if tc.sendsTrust {
				want = seconds(0, 0, 0.5, 1.5, 3.5, 7.5) // one immediate retry, with trust.json
			}
			wantTimes(t, "deliveries", w.delivered(0), want)
			w.wantState(c, 0, fleet.InProgress)

			if got := w.deliveries[0].req.Trust; len(got) != 0 {
				t.Errorf("the first delivery has a trust.json of %d bytes, want none", len(got))
			}
			if got := bytes.Equal(w.deliveries[1].req.Trust, w.store().Trust().Raw()); got != tc.sendsTrust {
				t.Errorf("the second delivery has trust.json: %t, want %t", got, tc.sendsTrust)
			}
		})
	}
}

// A host that rejects the ticket is retried as soon as there is a newer trust.json, regardless
// of backoff.
func TestNewerTrust(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			if trust, err := identity.ParseTrust(req.Trust, rootKey.Public()); err == nil && trust.Version == 2 {
				return accepts(n, req)
			}
			return &rpc.DeliverResponse{State: rpc.DeliverRefused, Reason: "0 of 1 needed voters signed it (trust version 1)"}, nil
		}
		w.lead()
		time.Sleep(16 * time.Second) // tries are 8 s apart
		before := len(w.delivered(0))

		next, err := identity.ParseTrust(trustJSON(t, 2, 3), rootKey.Public())
		testcheck.NoError(t, err)
		txn := w.store().Write() // write directly; changing voters is not under test
		txn.PutTrust(next)
		txn.Commit()
		time.Sleep(200 * time.Millisecond)

		if s := w.state(c, 0); s != fleet.InProgress {
			t.Errorf("0.2 s after a newer trust.json: %s after %d more deliveries, want InProgress", s, len(w.delivered(0))-before)
		}
	})
}

// The row of a host that refused the command includes its reason. The row of an unreached host
// does not.
func TestRefusalReasonIsRecorded(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.send(1)
		long := strings.Repeat("ü", 300) // it must be cut between characters
		w.host = func(n int, _ *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			switch {
			case n == 0 && w.now() < 50*time.Second:
				return &rpc.DeliverResponse{State: rpc.DeliverNotReady, Reason: "the disk of /d is full"}, nil
			case n == 1:
				return &rpc.DeliverResponse{State: rpc.DeliverNotReady, Reason: long}, nil
			}
			return nil, errNoHost
		}

		w.lead()
		w.until("ended", w.ended(c))

		reasons := []string{"its last answer: not ready: the disk of /d is full", "its last answer: not ready: üü", "the host was not reached"}
		for n, want := range reasons {
			index, _ := state.TargetIndex(c, w.row(n).ID)
			row := w.store().Invocation(c.ID, index)
			w.wantState(c, n, fleet.DeliveryTimedOut)
			if !strings.Contains(row.Reason, want) || !utf8.ValidString(row.Reason) {
				t.Errorf("host %d has the reason %q, want valid UTF-8 with %q", n, row.Reason, want)
			}
		}
	})
}

// A host that must not start the command returns a signed refusal.
func TestSignedRefusal(t *testing.T) {
	simulate(t, "", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = func(int, *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			return &rpc.DeliverResponse{State: rpc.DeliverRefused, Result: w.result(c, 0, func(r *ticket.Result) {
				r.State, r.Code, r.Started, r.Reason = fleet.Undeliverable, -1, 0, "no such user"
			})}, nil
		}

		w.lead()
		synctest.Wait()

		w.wantState(c, 0, fleet.Undeliverable)
		if w.store().Command(c.ID).Open() {
			t.Error("the command is open, want it ended by the refusal")
		}
	})
}

// A new leader resumes from the committed rows.
func TestOnlyPending(t *testing.T) {
	simulate(t, "", 4, func(t *testing.T, w *world) {
		c := w.send(1)
		rows := map[int]fleet.InvocationState{1: fleet.InProgress, 2: fleet.Success}
		for n, s := range rows {
			at, _ := state.TargetIndex(c, w.row(n).ID)
			w.must(&entry.Results{Stamp: time.Now().UnixNano(), Command: c.ID, Attempt: 1, Rows: []fleet.Invocation{{Index: at, State: s}}})
		}
		w.host = accepts

		w.lead()
		time.Sleep(time.Second)

		for n := range 4 {
			if _, has := rows[n]; has != (len(w.delivered(n)) == 0) {
				t.Errorf("host %d, in state %s, got %d deliveries; want some only if it is pending", n, rows[n], len(w.delivered(n)))
			}
		}
	})
}

// A leader knows only what the log says. It delivers to every pending host of every open command, as long
// as the host may still start.
func TestNewLeader(t *testing.T) {
	simulate(t, "delivers again what no row shows", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = accepts
		w.propose = func(b entry.Body) error {
			if b.Kind() == entry.KindResults {
				return fleet.Errorf(fleet.NotLeader, "lost")
			}
			return nil
		}

		// The first leader commits none of the acceptances.
		_, stop := w.lead()
		time.Sleep(time.Second)
		stop()
		if got := w.states(c); got[fleet.Pending] != 2 {
			t.Fatalf("got the states %v, want 2 Pending", got)
		}

		w.propose = nil
		w.lead()
		time.Sleep(time.Second)

		w.wantCount(c, fleet.InProgress, 2)
		wantTimes(t, "deliveries", w.delivered(0), seconds(0, 1))
	})

	simulate(t, "after not-after", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		time.Sleep(61 * time.Second) // no leader
		w.host = accepts

		w.lead()
		time.Sleep(time.Second)

		if n := len(w.delivered(0)); n != 0 {
			t.Errorf("got %d deliveries after not-after, want 0", n)
		}
		c = w.store().Command(c.ID)
		if c.Mint.N != 1 {
			t.Errorf("created mint %d with no host left to deliver to", c.Mint.N)
		}
	})

	simulate(t, "is stopped while it waits", 1, func(t *testing.T, w *world) {
		w.send(1)
		_, stop := w.lead()
		time.Sleep(10 * time.Second)

		begin := time.Now()
		stop()

		if took := time.Since(begin); took != 0 {
			t.Errorf("it took %s to stop, want no time", took)
		}
	})

	simulate(t, "follows commands that come later", 1, func(t *testing.T, w *world) {
		w.host = accepts
		w.lead()
		time.Sleep(time.Minute)

		a, b := w.send(1), w.send(2)
		time.Sleep(time.Second)

		w.wantState(a, 0, fleet.InProgress)
		w.wantState(b, 0, fleet.InProgress)
	})
}

// A mint that is too old to sign is replaced, and tickets use the new one.
func TestRemint(t *testing.T) {
	long := func(w *world) *fleet.Command { // an hour to deliver it
		c := *w.send(1)
		c.DeliverySeconds += 3600
		c.NotAfter, c.Expires = c.NotAfter+int64(time.Hour), c.Expires+int64(time.Hour)
		txn := w.store().Write()
		txn.PutCommand(&c)
		txn.Commit()
		return &c
	}

	simulate(t, "new leader", 1, func(t *testing.T, w *world) {
		c := long(w)
		time.Sleep(10 * time.Minute)
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			checkDelivery(t, w, c, n, req)
			return accepts(n, req)
		}

		w.lead()
		time.Sleep(time.Second)

		mints := w.proposals(entry.KindMint)
		if len(mints) != 1 {
			t.Fatalf("got the mints %+v, want one", mints)
		}
		elected := time.Now().Add(-time.Second).UnixNano()
		if mint := mints[0].body.(*entry.Mint); mint.N != 2 || mint.NotBefore != elected {
			t.Errorf("got mint %d, valid from %d; want mint 2, valid from %d", mint.N, mint.NotBefore, elected)
		}

		signed, err := ticket.ParseSigned(w.deliveries[0].req.Ticket)
		testcheck.NoError(t, err)
		if tk, err := ticket.Parse(signed.Ticket); err != nil || tk.Mint != 2 {
			t.Errorf("got the ticket %+v, %v; want one of mint 2", tk, err)
		}
	})

	simulate(t, "the mint is refused", 1, func(t *testing.T, w *world) {
		long(w)
		time.Sleep(10 * time.Minute)
		w.propose = func(b entry.Body) error {
			if b.Kind() == entry.KindMint && w.now() < 10*time.Minute+time.Second {
				return fleet.Errorf(fleet.Throttled, "too many proposals")
			}
			return nil
		}
		w.host = accepts

		w.lead()
		time.Sleep(10 * time.Second)

		wantTimes(t, "deliveries", w.delivered(0), []time.Duration{10*time.Minute + 1750*time.Millisecond})
	})

	simulate(t, "too few voters sign", 1, func(t *testing.T, w *world) {
		w.send(1)
		cfg := w.config()
		collect := cfg.Collect
		cfg.Collect = func(ctx context.Context, c *fleet.Command) (*ticket.Signed, error) {
			if w.now() < 3*time.Second {
				return nil, fleet.Errorf(fleet.Unavailable, "too few")
			}
			return collect(ctx, c)
		}
		w.host = accepts

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := New(cfg).Lead(ctx); err != nil {
			t.Errorf("Lead: %v", err)
		}

		wantTimes(t, "deliveries", w.delivered(0), seconds(3.75))
		if n := len(w.proposals(entry.KindMint)); n != 0 {
			t.Errorf("%d mints; want none while the first is fresh", n)
		}
	})

	simulate(t, "the quorum grew", 3, func(t *testing.T, w *world) {
		c := long(w)
		w.lead()
		time.Sleep(2 * time.Minute) // the ticket has one signature

		w.must(&entry.Trust{Stamp: time.Now().UnixNano(), Trust: trustJSON(t, 2, 3)})
		w.set(func() {
			w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
				checkDelivery(t, w, c, n, req) // two signatures are needed now
				return accepts(n, req)
			}
		})
		time.Sleep(time.Minute)

		w.wantCount(c, fleet.InProgress, 3)
		if mint := w.store().Command(c.ID).Mint.N; mint != 2 {
			t.Errorf("mint %d, want 2", mint)
		}
	})
}

// If a host's acceptance is not committed, the host is asked again, so that it does not expire
// as unreached.
func TestLostAcceptance(t *testing.T) {
	simulate(t, "", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = onlySecondAccepts
		w.propose = func(b entry.Body) error {
			if b.Kind() == entry.KindResults && w.now() < time.Second {
				return fleet.Errorf(fleet.Throttled, "too many proposals")
			}
			return nil
		}

		d, _ := w.lead()
		time.Sleep(3 * time.Minute)

		wantTimes(t, "deliveries", w.delivered(1), []time.Duration{0, redeliver})
		if s := w.state(c, 1); s != fleet.InProgress {
			t.Errorf("the running host is %s, want InProgress", s)
		}

		if _, err := d.Report(t.Context(), w.row(1).ID, w.result(c, 1), nil); err != nil {
			t.Errorf("its result was rejected: %v", err)
		}
		w.wantState(c, 1, fleet.Success)
	})

	simulate(t, "of all hosts", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = accepts
		w.propose = func(b entry.Body) error {
			if b.Kind() == entry.KindResults && w.now() < time.Second {
				return fleet.Errorf(fleet.Throttled, "too many proposals")
			}
			return nil
		}

		w.lead()
		time.Sleep(10 * time.Second)

		wantTimes(t, "deliveries", w.delivered(0), []time.Duration{0, redeliver})
		w.wantState(c, 0, fleet.InProgress)
	})
}

// One host hangs and another is not ready at first. Each is retried independently.
func TestHungHostDoesNotBlockOthers(t *testing.T) {
	simulate(t, "", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			if n == 0 {
				time.Sleep(deliverTimeout)
				return nil, errors.New("silent")
			}
			if w.now() < time.Second {
				return &rpc.DeliverResponse{State: rpc.DeliverNotReady, Reason: "no fleet time"}, nil
			}
			return accepts(n, req)
		}

		_, stop := w.lead()
		time.Sleep(3 * time.Second)

		if s := w.state(c, 1); s != fleet.InProgress {
			t.Errorf("the host that was ready after a second is %s after three, want InProgress", s)
		}
		stop()
	})
}

// A command for 600 slow hosts has only maxPerCommand deliveries in flight, and their rows are committed
// in batches.
func TestDeliveriesAreBounded(t *testing.T) {
	simulate(t, "", 600, func(t *testing.T, w *world) {
		c := w.send(1)
		var inFlight, most atomic.Int64
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			now := inFlight.Add(1)
			defer inFlight.Add(-1)
			for old := most.Load(); now > old && !most.CompareAndSwap(old, now); {
				old = most.Load()
			}
			time.Sleep(time.Second)
			return accepts(n, req)
		}

		_, stop := w.lead()
		w.until("accepted", func() bool { return w.states(c)[fleet.InProgress] == 600 })

		if most.Load() != maxPerCommand {
			t.Errorf("%d deliveries of one command at once, want %d", most.Load(), maxPerCommand)
		}
		// 600 rows of three shards: a handful of entries, not 600.
		if n := len(w.proposals(entry.KindResults)); n > 12 {
			t.Errorf("got %d entries for 600 rows, want at most 12", n)
		}
		stop()
	})

	simulate(t, "and cut short", 600, func(t *testing.T, w *world) {
		w.send(1)
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			time.Sleep(time.Second)
			return accepts(n, req)
		}

		_, stop := w.lead()
		time.Sleep(500 * time.Millisecond)
		stop() // checks that no slot stays taken
	})
}

// Accept turns a result into a row only if host 1 signed it for its own place in this command, and sent it
// itself. Each case changes one thing about such a result.
func TestAccept(t *testing.T) {
	detail := []byte("detail")
	withDetail := func(r *ticket.Result) { r.Detail, r.DetailSize = fleet.Sum(detail), 6 }

	for _, tc := range []struct {
		name   string
		change func(r *ticket.Result)
		sign   int // number of the key that signs
		from   int // number of the host on the connection
		detail []byte
		damage func([]byte) []byte
		kind   fleet.Kind // Other: accepted
		part   string
	}{
		{name: "its own", sign: 1, from: 1},
		{name: "with details", sign: 1, from: 1, detail: detail, change: withDetail},
		{name: "details to follow", sign: 1, from: 1, change: withDetail},
		{name: "cancelled", sign: 1, from: 1, change: func(r *ticket.Result) { r.State = fleet.Cancelled }},
		{name: "timed out by its own word", sign: 1, from: 1, change: func(r *ticket.Result) { r.State = fleet.DeliveryTimedOut }},
		{name: "interrupted", sign: 1, from: 1, change: func(r *ticket.Result) { r.State = fleet.Interrupted }},

		// It is not the host's own.
		{name: "another host's, passed on", sign: 2, from: 1, change: func(r *ticket.Result) { r.Node, r.Index = node(2), 2 },
			kind: fleet.Unauthenticated, part: "not signed by"},
		{name: "in another host's name", sign: 1, from: 1, change: func(r *ticket.Result) { r.Node = node(2) },
			kind: fleet.Unauthenticated, part: "not signed by"},
		{name: "over another host's channel", sign: 1, from: 2, kind: fleet.Unauthenticated, part: "not signed by"},
		{name: "signed with another key", sign: 2, from: 1, kind: fleet.Unauthenticated, part: "not signed by"},
		{name: "altered", sign: 1, from: 1, damage: func(b []byte) []byte { b[len(b)-1] ^= 1; return b },
			kind: fleet.Unauthenticated, part: "not signed by"},
		{name: "cut off", sign: 1, from: 1, damage: func(b []byte) []byte { return b[:len(b)-1] },
			kind: fleet.Invalid, part: "cannot parse result"},
		{name: "from a stranger", sign: 9, from: 9, change: func(r *ticket.Result) { r.Node = node(9) },
			kind: fleet.Denied, part: "not enrolled"},

		// It belongs somewhere else.
		{name: "another fleet", sign: 1, from: 1, change: func(r *ticket.Result) { r.Fleet = fleet.IDOf(key('R', 1).Public()) },
			kind: fleet.Denied, part: "another fleet"},
		{name: "another command", sign: 1, from: 1, change: func(r *ticket.Result) { r.Command = "00000000-0000-4000-8000-000000000002" },
			kind: fleet.Denied, part: "the result is for command 00000000-0000-4000-8000-000000000002 attempt 1"},
		{name: "another attempt", sign: 1, from: 1, change: func(r *ticket.Result) { r.Attempt = 2 }, kind: fleet.Denied, part: "attempt 2"},
		{name: "another's place", sign: 1, from: 1, change: func(r *ticket.Result) { r.Index = (r.Index + 1) % 3 },
			kind: fleet.Denied, part: "is not target"},
		{name: "no place", sign: 1, from: 1, change: func(r *ticket.Result) { r.Index = 3 }, kind: fleet.Denied, part: "is not target 3"},
		{name: "a place far out", sign: 1, from: 1, change: func(r *ticket.Result) { r.Index = 1<<32 - 1 },
			kind: fleet.Denied, part: "is not target"},

		// Its content is invalid.
		{name: "still running", sign: 1, from: 1, change: func(r *ticket.Result) { r.State = fleet.InProgress },
			kind: fleet.Invalid, part: "not final"},
		{name: "never begun", sign: 1, from: 1, change: func(r *ticket.Result) { r.State = fleet.Pending },
			kind: fleet.Invalid, part: "not final"},
		{name: "a state of the next release", sign: 1, from: 1, change: func(r *ticket.Result) { r.State = 99 },
			kind: fleet.Invalid, part: "not final"},
		{name: "what only the quorum says", sign: 1, from: 1, change: func(r *ticket.Result) { r.State = fleet.Terminated },
			kind: fleet.Invalid, part: "cannot report"},
		{name: "other details", sign: 1, from: 1, detail: []byte("others"), change: withDetail,
			kind: fleet.Denied, part: "do not match the signed digest"},
		{name: "details that it does not name", sign: 1, from: 1, detail: detail, kind: fleet.Denied, part: "do not match the signed digest"},
		{name: "a time after all times", sign: 1, from: 1, change: func(r *ticket.Result) { r.Ended = 1<<63 - 1 },
			kind: fleet.Invalid, part: "time"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorld(t, 3)
			c := w.send(1)
			r := ticket.Result{
				Fleet: fleetID, Command: c.ID, Attempt: 1, Node: node(1),
				State: fleet.Failed, Code: 7, Started: 5, Ended: 6, Reason: "why",
			}
			r.Index, _ = state.TargetIndex(c, node(1))
			if tc.change != nil {
				tc.change(&r)
			}
			b := sign(t, key('A', tc.sign), r)
			if tc.damage != nil {
				b = tc.damage(b)
			}

			row, err := Accept(w.store(), c, node(tc.from), b, tc.detail)

			if tc.kind != fleet.Other {
				testcheck.Error(t, err, tc.kind, tc.part)
				w.wantState(c, 1, fleet.Pending)
				return
			}

			testcheck.NoError(t, err)
			want := fleet.Invocation{
				Index: r.Index, State: r.State, Code: 7, Started: 5, Ended: 6, Reason: "why",
				Detail: r.Detail, DetailSize: r.DetailSize, Signature: row.Signature,
			}
			if !reflect.DeepEqual(row, want) {
				t.Fatalf("got the row %+v, want %+v", row, want)
			}
			if !identity.Verify(key('A', 1).Public(), identity.UseResult, r.Encode(), row.Signature) {
				t.Error("the row does not hold the host's signature")
			}

			// The state machine accepts the row too.
			w.must(&entry.Results{Stamp: c.Created, Command: c.ID, Attempt: 1, Rows: []fleet.Invocation{row}})
		})
	}
}

// sign signs a result, even one that ticket.SignResult would reject.
func sign(t *testing.T, k identity.PrivateKey, r ticket.Result) []byte {
	t.Helper()
	payload := r.Encode()
	b := identity.EncodeSigned(payload, k.Sign(identity.UseResult, payload))
	if good := ticket.SignResult(k, r); good != nil && !bytes.Equal(b, good) {
		t.Fatal("signature differs from ticket.SignResult")
	}
	return b
}

// Report acknowledges a result with a log index only when the host can forget it. After an error, the host
// can send it again.
func TestReport(t *testing.T) {
	simulate(t, "refused", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = accepts
		d, _ := w.lead()
		unknown := *c
		unknown.ID = "00000000-0000-4000-8000-000000000009"

		for name, tc := range map[string]struct {
			result []byte
			kind   fleet.Kind
		}{
			"garbage":         {[]byte("x"), fleet.Invalid},
			"nothing":         {nil, fleet.Invalid},
			"unknown command": {w.result(&unknown, 1), fleet.NotFound},
			"another host's":  {w.result(c, 0), fleet.Unauthenticated},
		} {
			if index, err := d.Report(t.Context(), node(1), tc.result, nil); fleet.KindOf(err) != tc.kind || err == nil || index != 0 {
				t.Errorf("%s: got %d, %v; want no index and an error of kind %s", name, index, err, tc.kind)
			}
		}

		// A valid result is refused too if its details cannot be stored.
		w.set(func() { w.keep = func([]byte) error { return errors.New("disk full") } })
		detail := []byte("d")
		r := w.result(c, 1, func(r *ticket.Result) { r.Detail, r.DetailSize = fleet.Sum(detail), 1 })
		if _, err := d.Report(t.Context(), node(1), r, detail); fleet.KindOf(err) != fleet.Unavailable || w.state(c, 1) == fleet.Success {
			t.Errorf("with a full disk: got %v and the state %s, want Unavailable and no Success", err, w.state(c, 1))
		}
	})

	simulate(t, "the proposal fails", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		w.propose = func(entry.Body) error { return fleet.Errorf(fleet.Throttled, "too many proposals") }
		d, _ := w.lead()

		if _, err := d.Report(t.Context(), node(0), w.result(c, 0), nil); fleet.KindOf(err) != fleet.Throttled {
			t.Errorf("got %v, want the Throttled error of the proposal", err)
		}

		w.set(func() { w.propose = nil })
		if _, err := d.Report(t.Context(), node(0), w.result(c, 0), nil); err != nil {
			t.Errorf("the second report failed: %v", err)
		}
	})

	simulate(t, "nobody leads here", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()

		_, err := New(w.config()).Report(ctx, node(0), w.result(c, 0), nil)

		if fleet.KindOf(err) != fleet.Unknown || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want an unknown outcome at the deadline", err)
		}
	})

	simulate(t, "a poisoned result harms nobody else", 3, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = accepts
		d, _ := w.lead()
		time.Sleep(time.Second)

		// All report at once, and the state machine would reject a batch with the end time of host 1.
		errs := make(chan error, 3)
		for n := range 3 {
			go func() {
				_, err := d.Report(t.Context(), node(n), w.result(c, n, func(r *ticket.Result) {
					if n == 1 {
						r.Ended = 1<<63 - 1
					}
				}), nil)
				errs <- err
			}()
		}
		synctest.Wait()

		w.wantState(c, 0, fleet.Success)
		w.wantState(c, 1, fleet.InProgress)
		w.wantState(c, 2, fleet.Success)

		for range 3 {
			<-errs
		}
	})

	simulate(t, "an answer after the row was given up", 1, func(t *testing.T, w *world) {
		c := w.send(1)
		d, _ := w.lead()
		w.until("ended", w.ended(c))

		index, err := d.Report(t.Context(), node(0), w.result(c, 0), nil)

		if err != nil || index == 0 {
			t.Errorf("got %d, %v; want a log index, so that the host stops reporting", index, err)
		}
		w.wantState(c, 0, fleet.DeliveryTimedOut)
	})
}

// FuzzAccept checks that only bytes signed by the host become a row.
func FuzzAccept(f *testing.F) {
	w := newWorld(f, 3)
	c := w.send(1)
	fixed := func(r *ticket.Result) { r.Started, r.Ended = 1, 2 } // deterministic across fuzzing processes
	own := [][]byte{w.result(c, 1, fixed), w.result(c, 1, fixed, func(r *ticket.Result) { r.Detail = fleet.Sum([]byte("detail")) })}

	f.Add(own[0], []byte(nil))
	f.Add(own[1], []byte("detail"))
	f.Add(w.result(c, 2, fixed), []byte("detail"))
	f.Add([]byte("\xdd\xff\xff\xff\xff"), []byte(nil))

	f.Fuzz(func(t *testing.T, result, detail []byte) {
		row, err := Accept(w.store(), c, node(1), result, detail)
		if err == nil && !slices.ContainsFunc(own, func(b []byte) bool { return bytes.Equal(b, result) }) {
			t.Errorf("%x became the row %+v, want an error", result, row)
		}
	})
}

// onlySecondAccepts lets host 1 accept; all other hosts are unreachable.
func onlySecondAccepts(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	if n == 1 {
		return accepts(n, req)
	}
	return nil, errNoHost
}
