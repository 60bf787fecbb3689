package api

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/statewriter"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// fixture is an API server on loopback with real TLS, backed by a state and a fake StateWriter
// that the test manipulates.
type fixture struct {
	t           testing.TB
	fsm         *raftfsm.FSM
	store       *state.Store
	stateWriter *fakeStateWriter
	cred        identity.Credential
	addr        string
	self        fleet.NodeID
	logged      *lockedBuffer

	mu  sync.Mutex // guards now
	now time.Time
}

var epoch = time.Date(2026, 7, 7, 12, 0, 0, 0, time.UTC)

func (f *fixture) clock() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now
}

func (f *fixture) advance(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.now = f.now.Add(d)
}

func newFixture(t testing.TB, change ...func(*Config)) *fixture {
	t.Helper()
	f := &fixture{t: t, now: epoch, logged: &lockedBuffer{}}
	root, rootDER := newRoot(t)
	fleetID := fleet.IDOf(root.Public())
	f.fsm = raftfsm.New(fleetID)
	f.store = f.fsm.Store()
	quorumKey := newKey(t)
	f.self = nodeID(1)
	der, err := identity.IssueQuorum(root, rootDER, f.self, quorumKey.Public(), epoch)
	testcheck.NoError(t, err)
	cert := identity.TLSCertificate(quorumKey, der, rootDER)
	log := slog.New(slog.NewTextHandler(f.logged, &slog.HandlerOptions{Level: slog.LevelDebug}))

	tr, err := transport.New(transport.Config{
		Fleet: fleetID, Listen: "127.0.0.1:0", Quorum: func() *tls.Certificate { return &cert }, Now: f.clock, Logger: log,
	})
	testcheck.NoError(t, err)
	f.addr = tr.Addr().String()

	operator := newKey(t)
	f.cred = identity.Credential{Fleet: fleetID, Name: "acme", Operator: "root@host1", Key: operator, Addresses: []string{f.addr}}
	f.write(func(txn *state.Txn) {
		txn.PutFleet(state.Fleet{ID: fleetID, Name: "acme", Root: root.Public(), RootCertificate: rootDER, Genesis: true})
		txn.SetFeatures(entry.MaxLevel, 1)
		txn.PutOperator(&fleet.Operator{Name: f.cred.Operator, Keys: []fleet.PublicKey{operator.Public()}, May: []string{"*"}})
		txn.PutTrust(newTrust(t, root, f.self, quorumKey.Public()))
	})
	f.stateWriter = &fakeStateWriter{store: f.store, histories: map[fleet.Digest][]fleet.Invocation{}, quorum: statewriter.QuorumView{
		Leader: f.self, Servers: []statewriter.ServerView{{ID: f.self, Voter: true, Reachable: true, Applied: 7}}, Trust: f.store.Trust(),
	}}

	cfg := Config{Self: f.self, Version: "1.2.3", StateWriter: f.stateWriter, Heartbeat: 50 * time.Millisecond, Now: f.clock, Logger: log}
	cfg.RPC = rpc.NewClient(func(context.Context, fleet.NodeID, fleet.Role) (net.Conn, error) { return nil, net.ErrClosed })
	for _, c := range change {
		c(&cfg)
	}
	ctx, cancel := context.WithCancel(t.Context())
	apiListener := tr.Listener(transport.API) // must exist before the first connection arrives
	var parts sync.WaitGroup
	parts.Go(func() {
		if err := tr.Run(ctx); err != nil {
			t.Errorf("transport: %v", err)
		}
	})
	parts.Go(func() {
		if err := NewServer(cfg).Serve(ctx, apiListener); err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	t.Cleanup(func() {
		cancel()
		parts.Wait()
	})
	return f
}

func (f *fixture) write(change func(*state.Txn)) {
	txn := f.store.Write()
	change(txn)
	txn.Commit()
}

// client opens a client of the fixture's operator.
func (f *fixture) client(change ...func(*identity.Credential, *client.Options)) *client.Client {
	f.t.Helper()
	c, err := f.open(change...)
	testcheck.NoError(f.t, err)
	f.t.Cleanup(c.Close)
	return c
}

func (f *fixture) open(change ...func(*identity.Credential, *client.Options)) (*client.Client, error) {
	cred, opts := f.cred, client.Options{Now: f.clock, Timeout: 5 * time.Second}
	for _, ch := range change {
		ch(&cred, &opts)
	}
	return client.Open(f.t.Context(), cred, opts)
}

// dial opens a connection without a preamble.
func (f *fixture) dial() *transport.Conn {
	f.t.Helper()
	conn, err := transport.DialAPI(f.t.Context(), nil, f.addr, f.cred.Fleet, "", f.clock)
	testcheck.NoError(f.t, err)
	f.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func newKey(t testing.TB) identity.PrivateKey {
	t.Helper()
	k, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	return k
}

func newRoot(t testing.TB) (identity.PrivateKey, []byte) {
	t.Helper()
	root := newKey(t)
	der, err := identity.NewRootCertificate(root, "acme", epoch)
	testcheck.NoError(t, err)
	return root, der
}

func newTrust(t testing.TB, root identity.PrivateKey, node fleet.NodeID, key fleet.PublicKey) *identity.Trust {
	t.Helper()
	raw, err := identity.SignTrust(root, identity.Trust{
		Fleet: fleet.IDOf(root.Public()), Epoch: 1, Version: 1, K: 1,
		Voters:        []identity.TrustVoter{{Node: node, Key: key}},
		Issuers:       []identity.TrustIssuer{{Node: node, Key: newKey(t).Public()}},
		FirstOperator: &identity.TrustOperator{Name: "first", Key: newKey(t).Public()},
	})
	testcheck.NoError(t, err)
	trust, err := identity.ParseTrust(raw, root.Public())
	testcheck.NoError(t, err)
	return trust
}

// fakeKey returns an agent key that is only good for deriving an ID.
func fakeKey(i int) fleet.PublicKey { return fleet.PublicKey{byte(i), byte(i >> 8), 1} }

func nodeID(i int) fleet.NodeID { return fleet.NodeIDOf(fakeKey(i)) }

func newNode(i int, name string, labels map[string]string) *fleet.Node {
	return &fleet.Node{
		ID: nodeID(i), Name: name, Key: fakeKey(i), Address: net.JoinHostPort("10.0.0.1", "7790"), Labels: labels, Enrolled: epoch.UnixNano(),
	}
}

// fakeStateWriter implements StateWriter with a store and canned responses.
type fakeStateWriter struct {
	store *state.Store

	mu       sync.Mutex // guards the fields below
	mutate   func(operation string, body, proof []byte) ([]byte, error)
	readErr  error // returned by linearizable reads
	reads    int   // number of linearizable reads
	seen     map[fleet.NodeID]presence.Seen
	details  map[fleet.Digest]*runcmd.Detail
	blobs    map[fleet.Digest][]byte
	quorum   statewriter.QuorumView
	eligible []fleet.NodeID
	state    []byte // written by WriteState
	hold     chan struct{}
	output   func(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error)

	histories map[fleet.Digest][]fleet.Invocation
}

func (f *fakeStateWriter) History(_ context.Context, cmd *fleet.Command) ([]fleet.Invocation, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	rows, ok := f.histories[cmd.History.Digest]
	if !ok {
		return nil, fleet.Errorf(fleet.Unavailable, "command %s is sealed, and on no host that answers", cmd.ID)
	}
	return rows, nil
}

func (f *fakeStateWriter) WriteState(ctx context.Context, stale bool, to io.Writer) error {
	if _, err := f.Read(ctx, stale); err != nil {
		return err
	}
	f.mu.Lock()
	state, hold := f.state, f.hold
	f.mu.Unlock()
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	_, err := to.Write(state)
	return err
}

func (f *fakeStateWriter) set(change func(*fakeStateWriter)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f)
}

// Preview ignores the changes, and removes all labels and permissions instead.
func (f *fakeStateWriter) Preview(context.Context, fleet.OperatorName, fleet.KeyID, []fleet.ProposedChange) (before, after *state.Store, _ error) {
	before, after = f.store.Snapshot(), f.store.Snapshot()
	tx := after.Write()
	defer tx.Commit()
	for _, n := range before.Nodes() {
		tx.PutNode(&fleet.Node{ID: n.ID, Key: n.Key, Name: n.Name})
	}
	for _, o := range before.Operators() {
		tx.PutOperator(&fleet.Operator{Name: o.Name, Keys: o.Keys, May: []string{"Read"}})
	}
	return before, after, nil
}

func (f *fakeStateWriter) Mutate(_ context.Context, operation string, body, proof []byte) ([]byte, error) {
	f.mu.Lock()
	mutate := f.mutate
	f.mu.Unlock()
	if mutate == nil {
		return []byte("{}"), nil
	}
	return mutate(operation, body, proof)
}

func (f *fakeStateWriter) Read(_ context.Context, stale bool) (*state.Store, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if stale {
		return f.store, nil
	}
	f.reads++
	return f.store, f.readErr
}

func (f *fakeStateWriter) Presence(context.Context) map[fleet.NodeID]presence.Seen {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.seen
}

func (f *fakeStateWriter) Detail(_ context.Context, _ *fleet.Command, inv *fleet.Invocation) (*runcmd.Detail, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if inv.Detail.IsZero() {
		return nil, nil
	}
	d, ok := f.details[inv.Detail]
	if !ok {
		return nil, fleet.Errorf(fleet.Unavailable, "on no host that answers")
	}
	return d, nil
}

func (f *fakeStateWriter) Blob(_ context.Context, _ fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b, ok := f.blobs[d]
	if !ok {
		return nil, fleet.Errorf(fleet.Unavailable, "on no host that answers")
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}

func (f *fakeStateWriter) ReadOutput(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
	f.mu.Lock()
	output := f.output
	f.mu.Unlock()
	if output == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the host does not answer")
	}
	return output(ctx, host, req)
}

func (f *fakeStateWriter) Quorum(context.Context) (statewriter.QuorumView, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.quorum, nil
}

func (f *fakeStateWriter) Candidate(_ context.Context, node fleet.NodeID, _ bool) (*fleet.GetCandidateResult, error) {
	return &fleet.GetCandidateResult{Candidate: []byte("candidate of " + node)}, nil
}

func (f *fakeStateWriter) Eligible(context.Context) ([]fleet.NodeID, error) { return f.eligible, nil }

// lockedBuffer is a log that may be read while it is written.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

var errInternal = errors.New("disk /dev/sdb1 is on fire") // must not reach a caller

func encodeProof(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func discard() *slog.Logger { return slog.New(slog.DiscardHandler) }

func (f *fakeStateWriter) HasProgram(d fleet.Digest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.blobs[d] != nil
}

func (f *fakeStateWriter) KeepProgram(_ context.Context, d fleet.Digest, size int64, body io.Reader) (int, error) {
	b, err := io.ReadAll(body)
	if err != nil {
		return 0, err
	}
	if fleet.Sum(b) != d || int64(len(b)) != size {
		return 0, fleet.Errorf(fleet.Invalid, "not what it says")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.blobs[d] = b
	return 1, nil
}
