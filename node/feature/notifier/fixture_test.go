package notifier

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// world is a leader with a real state and trail. Its sinks and its log are simulated.
type world struct {
	t      *testing.T
	store  *state.Store
	trail  *audit.Store
	others []fleet.NodeID
	part   *Notifier
	resign func()
	outage atomic.Pointer[fleet.Warning]

	mu       sync.Mutex // guards what follows
	index    uint64
	commits  int
	attempts map[string][]attempt
	answer   func(a attempt) error
}

// attempt is one call of a sink or uploader.
type attempt struct {
	at     time.Time
	config sinks.Config
	sinks.Message
	upload string
	err    error
}

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, store: state.New(), trail: audit.Open(dir), others: []fleet.NodeID{"mi-2"}, attempts: map[string][]attempt{}}
		w.change(func(txn *state.Txn) {
			txn.PutFleet(state.Fleet{ID: "0123456789abcdef0123456789abcdef", Name: "acme"})
			txn.PutOperator(&fleet.Operator{Name: "admin", May: []string{"*"}})
		})
		w.part = New(w, Config{
			OpenSecret: func(_ string, sealed []byte) ([]byte, error) { return sealed, nil },
			Visible: func(store *state.Store, _ *fleet.Operator) func([]byte) ([]events.Event, error) {
				return func(line []byte) ([]events.Event, error) {
					l, err := events.Parse(store.View, line)
					return l.All(), err
				}
			},
			ReadsOutput: func(*state.Store, *fleet.Operator) func(*fleet.Command, fleet.NodeID) bool {
				return func(c *fleet.Command, _ fleet.NodeID) bool { return c.Comment != "hidden" }
			},
			NewInventorySync: func(bucket Uploader) InventorySync { return oneObject{bucket} },
			Outage:           w.outage.Load,
			NewSink:          func(cfg sinks.Config) (sinks.Sink, error) { return sink{w, cfg}, nil },
			NewUploader:      func(cfg sinks.Config) (Uploader, error) { return sink{w, cfg}, nil },
		})
		w.lead()
		defer func() { w.resign() }()
		test(w)
	})
}

func (w *world) lead() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { w.part.Lead(ctx) })
	w.resign = func() { cancel(); wg.Wait() }
}

func (*world) ID() fleet.NodeID                             { return "mi-1" }
func (*world) Leader() fleet.NodeID                         { return "mi-1" }
func (w *world) OtherVoters() []fleet.NodeID                { return w.others }
func (w *world) Store() *state.Store                        { return w.store }
func (w *world) Read(context.Context) (*state.Store, error) { return w.store, nil }
func (*world) Stamp() time.Time                             { return time.Now() }
func (w *world) Trail() *audit.Store                        { return w.trail }
func (*world) QuorumRPC() *rpc.Client                       { return nil }
func (*world) Log(string) *slog.Logger                      { return slog.New(slog.DiscardHandler) }

func (w *world) Propose(_ context.Context, body entry.Body) (raftfsm.Answer, error) {
	if err := body.Check(); err != nil {
		w.t.Errorf("invalid entry: %v", err)
	}
	d := &body.(*entry.Delivered).Delivery
	w.change(func(txn *state.Txn) {
		if old := txn.Delivery(d.Name); d.Seq < old.Seq || d.Seq > txn.Audit().Seq {
			w.t.Errorf("%s moves from line %d to %d", d.Name, old.Seq, d.Seq)
		}
		w.commits++
		txn.PutDelivery(d)
	})
	return raftfsm.Answer{}, nil
}

func (w *world) change(do func(txn *state.Txn)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index++
	txn := w.store.Write()
	do(txn)
	txn.Commit()
}

func (w *world) define(typ, name string, content []byte, attributes map[string]string) {
	w.change(func(txn *state.Txn) {
		txn.PutDefinedContent(content)
		txn.PutDefineRequest(&state.DefineRequest{Index: w.index})
		txn.PutDefinition(&fleet.Definition{Type: typ, Name: name, Versions: []fleet.DefinitionVersion{
			{N: 1, Content: fleet.Sum(content), Attributes: attributes, Operator: "admin", Index: w.index, Stamp: time.Now().UnixNano()},
		}})
		if typ == fleet.NotificationType && txn.Delivery(name) == nil {
			txn.PutDelivery(&fleet.Delivery{Name: name, Created: w.index, Seq: txn.Audit().Seq})
		}
	})
}

func (w *world) put(name string, n fleet.Notification) {
	content, err := json.Marshal(n)
	testcheck.NoError(w.t, err)
	w.define(fleet.NotificationType, name, content, nil)
	synctest.Wait()
}

func (w *world) secret(name, value string) {
	w.define("Parameter", name, []byte(value), map[string]string{"Type": "SecureString"})
}

func webhook(on ...string) fleet.Notification {
	return fleet.Notification{On: on, Webhook: &fleet.WebhookSink{URL: "https://hooks.example/a"}}
}

// add appends a line. If stored is false, this voter lacks it until restore is called.
func (w *world) add(a fleet.Activity, stored bool) (restore func()) {
	w.change(func(txn *state.Txn) {
		head := txn.Audit()
		r := fleet.AuditRecord{Seq: head.Seq + 1, Time: time.Now().UTC().Format(fleet.AuditTimeLayout), Activity: a, Prev: head.Hash.String()}
		if a.Action == fleet.ActionHostLost {
			r.Voter = w.ID()
		}
		line := entry.EncodeLine(&r)
		if restore = func() { w.trail.Append(r.Seq, line) }; stored {
			restore()
		}
		txn.PutAudit(state.Audit{Seq: r.Seq, Hash: fleet.Sum(line)})
	})
	return restore
}

func parameterChange(i int) fleet.Activity {
	return fleet.Activity{Kind: fleet.AuditChange, Action: "DefineParameter", Target: fmt.Sprint("/p", i), Detail: map[string]string{"Operation": "Create"}}
}

// parameters changes the parameters with the numbers from first to last.
func (w *world) parameters(first, last int) {
	for i := first; i <= last; i++ {
		w.add(parameterChange(i), true)
	}
}

func names(first, last int) (all []string) {
	for i := first; i <= last; i++ {
		all = append(all, fmt.Sprint("/p", i))
	}
	return all
}

func (w *world) answers(answer func(attempt) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answer = answer
}

func (w *world) tried(name string) []attempt {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.attempts[name])
}

// accepted returns the attempts that succeeded.
func (w *world) accepted(name string) []attempt {
	return slices.DeleteFunc(w.tried(name), func(a attempt) bool { return a.err != nil })
}

// wantDelivered compares the parameters that a sink was told of, in order.
func (w *world) wantDelivered(name string, want []string) {
	w.t.Helper()
	var got []string
	for _, a := range w.accepted(name) {
		for _, e := range a.Events {
			got = append(got, e.Text("name"))
		}
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("%s got %d events %.200v, want %d %.200v", name, len(got), fmt.Sprint(got), len(want), fmt.Sprint(want))
	}
}

// test sends a test event from this voter alone.
func (w *world) test(name string) error { return w.part.test(w.t.Context(), name, fleet.RandomID()) }

func (w *world) warnings() (codes []string) {
	for _, warning := range w.part.FleetWarnings() {
		codes = append(codes, warning.Code)
	}
	return codes
}

type sink struct {
	w   *world
	cfg sinks.Config
}

func (s sink) call(ctx context.Context, a attempt) error {
	a.at, a.config = time.Now(), s.cfg
	s.w.mu.Lock()
	answer := s.w.answer
	s.w.mu.Unlock()
	if time.Sleep(time.Millisecond); ctx.Err() != nil {
		return ctx.Err()
	}
	if answer != nil {
		a.err = answer(a)
	}
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	s.w.attempts[s.cfg.Name] = append(s.w.attempts[s.cfg.Name], a)
	return a.err
}

func (s sink) Send(ctx context.Context, m *sinks.Message) error {
	if s.cfg.Mail != nil && len(s.cfg.Mail.To) > 1 {
		m.Refused = sinks.Refusals{{Recipient: s.cfg.Mail.To[1], Reason: "recipient " + s.cfg.Mail.To[1] + ": 550 unknown user"}}
	}
	return s.call(ctx, attempt{Message: *m})
}

func (s sink) Output(ctx context.Context, id fleet.CommandID, host fleet.NodeID, prefix string) error {
	return s.call(ctx, attempt{upload: path.Join(prefix, string(id), string(host))})
}

func (s sink) Recording(ctx context.Context, r *fleet.AuditRecord) error {
	return s.call(ctx, attempt{upload: r.Target})
}

func (sink) Close() {}
