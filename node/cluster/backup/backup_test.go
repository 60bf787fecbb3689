package backup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"filippo.io/age"
	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// testFleet is a single-host fleet right after its genesis entry.
type testFleet struct {
	id       fleet.ID
	operator identity.PrivateKey
	voter    identity.PrivateKey
	node     fleet.NodeID
	fsm      *raftfsm.FSM
}

const first = fleet.OperatorName("ada@desk")

func newTestFleet(t testing.TB) *testFleet {
	t.Helper()
	now := time.Now()
	key := func() identity.PrivateKey {
		k, err := identity.GenerateKey()
		testcheck.NoError(t, err)
		return k
	}
	root, operator, agent := key(), key(), key()
	f := &testFleet{id: fleet.IDOf(root.Public()), operator: operator, voter: key(), node: fleet.NodeIDOf(agent.Public())}
	f.fsm = raftfsm.New(f.id)
	cert, err := identity.NewRootCertificate(root, "acme", now)
	testcheck.NoError(t, err)
	trust, err := identity.SignTrust(root, identity.Trust{
		Fleet: f.id, Epoch: 1, Version: 1, K: 1,
		Issuers:       []identity.TrustIssuer{{Node: f.node, Key: key().Public()}},
		Voters:        []identity.TrustVoter{{Node: f.node, Key: f.voter.Public()}},
		FirstOperator: &identity.TrustOperator{Name: first, Key: operator.Public()},
	})
	testcheck.NoError(t, err)
	genesis := identity.SignGenesis(root, identity.GenesisPayload{
		Trust: trust, RootCertificate: cert, FleetName: "acme", GossipKey: bytes.Repeat([]byte{7}, 32),
		Operator: fleet.Operator{Name: first, Keys: []fleet.PublicKey{operator.Public()}, May: []string{"*"}, Created: now.UnixNano()},
		Node:     fleet.Node{ID: f.node, Name: "host1", Key: agent.Public(), Address: "10.0.0.1:7790", AddressEpoch: uint32(now.Unix()), Enrolled: now.UnixNano()},
	})
	body, err := entry.Encode(&entry.Genesis{Payload: genesis})
	testcheck.NoError(t, err)
	if a := f.fsm.Apply(&raft.Log{Index: 1, Data: body}).(raftfsm.Answer); a.Err != nil {
		t.Fatal(a.Err)
	}
	return f
}

// state returns the fleet's state, encoded as a backup part.
func (f *testFleet) state(t testing.TB) []byte {
	t.Helper()
	var b bytes.Buffer
	testcheck.NoError(t, f.fsm.WriteState(&b))
	return b.Bytes()
}

func (f *testFleet) signature() identity.FileSignature {
	return identity.FileSignature{Fleet: f.id, Operator: first, Made: 1_700_000_000}
}

func recipient(t testing.TB) *age.X25519Identity {
	t.Helper()
	k, err := age.GenerateX25519Identity()
	testcheck.NoError(t, err)
	return k
}

// part is a named backup part.
type part struct {
	name string
	data []byte
}

// written returns a backup with the given parts.
func (f *testFleet) written(t testing.TB, to age.Recipient, parts ...part) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, f.id, to)
	testcheck.NoError(t, err)
	for _, p := range parts {
		testcheck.NoError(t, w.part(p.name, bytes.NewReader(p.data)))
	}
	testcheck.NoError(t, w.Close(f.operator, f.signature()))
	return b.Bytes()
}

func TestRoundTrip(t *testing.T) {
	f, k := newTestFleet(t), recipient(t)
	key := bytes.Repeat([]byte("k"), 100)
	b := f.written(t, k.Recipient(), part{StatePart, f.state(t)}, part{"keys/agent.key", key}, part{"keys/none", nil})
	if bytes.Contains(b, key[:20]) || bytes.Contains(b, []byte("host1")) {
		t.Error("the backup is not encrypted")
	}
	got, err := Read(bytes.NewReader(b), k)
	testcheck.NoError(t, err)
	if got.FSM.Hash() != f.fsm.Hash() || got.FSM.Applied() != 1 {
		t.Error("the state differs from the one written")
	}
	if !bytes.Equal(got.Parts["keys/agent.key"], key) || got.Parts["keys/none"] == nil || len(got.Parts) != 2 {
		t.Errorf("got the parts %v", got.Parts)
	}
	if got.Signature.Operator != first || got.Signature.Made != 1_700_000_000 || !got.SignedByOperator() {
		t.Errorf("got the signature %+v", got.Signature)
	}
}

func TestUnknownSignerIsDetected(t *testing.T) {
	f, k := newTestFleet(t), recipient(t)
	stranger, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	f.operator = stranger
	got, err := Read(bytes.NewReader(f.written(t, k.Recipient(), part{StatePart, f.state(t)})), k)
	testcheck.NoError(t, err)
	if got.SignedByOperator() {
		t.Error("a backup signed by an unknown key counts as an operator's")
	}
}

func TestReadRefuses(t *testing.T) {
	f, k := newTestFleet(t), recipient(t)
	state := f.state(t)
	whole := f.written(t, k.Recipient(), part{StatePart, state})
	read := func(b []byte, ids ...age.Identity) error {
		_, err := Read(bytes.NewReader(b), ids...)
		return err
	}
	testcheck.Error(t, read(whole, recipient(t)), fleet.Denied, "cannot decrypt the backup")
	testcheck.Error(t, read([]byte("hello"), k), fleet.Corrupt, "not a fleet backup")
	for cut := 1; cut < len(whole); cut += 97 {
		if err := read(whole[:cut], k); err == nil {
			t.Fatalf("a backup truncated to %d of %d bytes was accepted", cut, len(whole))
		}
	}
	for at := 0; at < len(whole); at += 61 {
		b := bytes.Clone(whole)
		b[at] ^= 1
		if err := read(b, k); err == nil {
			t.Fatalf("a backup with byte %d changed was accepted", at)
		}
	}
	damaged := bytes.Clone(state)
	damaged[len(damaged)/2] ^= 1
	testcheck.Error(t, read(f.written(t, k.Recipient(), part{StatePart, damaged}), k), fleet.Corrupt, "snapshot")
	testcheck.Error(t, read(f.written(t, k.Recipient(), part{StatePart, state[:len(state)-1]}), k), fleet.Corrupt, "snapshot")
	testcheck.Error(t, read(f.written(t, k.Recipient(), part{StatePart, append(bytes.Clone(state), 0)}), k), fleet.Corrupt, "snapshot")
	testcheck.Error(t, read(f.written(t, k.Recipient(), part{StatePart, newTestFleet(t).state(t)}), k), fleet.Corrupt, "")
	testcheck.Error(t, read(f.written(t, k.Recipient(), part{StatePart, state}, part{"keys/big", make([]byte, maxSmall+1)}), k), fleet.Corrupt, "exceeds")
}

func TestWriterRefuses(t *testing.T) {
	f := newTestFleet(t)
	var b plain
	begin := func() *Writer { return newWriter(&b, f.id) }
	state := f.state(t)
	for name, bytes := range map[string]io.Reader{
		"a state cut short":   bytes.NewReader(state[:len(state)-9]),
		"no state":            bytes.NewReader(nil),
		"another fleet's":     bytes.NewReader(newTestFleet(t).state(t)),
		"a connection's end":  io.MultiReader(bytes.NewReader(state[:100]), iotest.ErrReader(errors.New("cut"))),
		"something behind it": bytes.NewReader(append(slices.Clone(state), state...)),
	} {
		if _, err := begin().State(f.id, bytes); err == nil {
			t.Errorf("%s was written", name)
		}
	}
	w := begin()
	if err := w.Part("keys/a", bytes.NewReader(nil)); err == nil {
		t.Error("a key was written before the state")
	}
	if _, err := w.State(f.id, bytes.NewReader(state)); err != nil {
		t.Error(err)
	}
	if err := w.Part("../x", bytes.NewReader(nil)); err == nil {
		t.Error("a path was written")
	}
}

type plain struct{ bytes.Buffer }

func (*plain) Close() error { return nil }

// inner builds a backup's plaintext from steps, which may violate the format.
func (f *testFleet) inner(t testing.TB, steps ...func(*Writer) error) []byte {
	t.Helper()
	var b plain
	w := newWriter(&b, f.id)
	for _, step := range steps {
		testcheck.NoError(t, step(w))
	}
	return b.Bytes()
}

func frame(kind byte, body string) func(*Writer) error {
	return func(w *Writer) error { return w.writeFrame(kind, []byte(body)) }
}

func (f *testFleet) stateStep(t testing.TB) func(*Writer) error {
	return func(w *Writer) error {
		_, err := w.State(f.id, bytes.NewReader(f.state(t)))
		return err
	}
}

func (f *testFleet) end(w *Writer) error { return w.Close(f.operator, f.signature()) }

func TestMalformedBackups(t *testing.T) {
	f := newTestFleet(t)
	state := f.stateStep(t)
	other := func(change func(*identity.FileSignature)) func(*Writer) error {
		return func(w *Writer) error {
			s := f.signature()
			change(&s)
			return w.Close(f.operator, s)
		}
	}
	late := func(w *Writer) error { // trailing data is not covered by the signature
		if err := f.end(w); err != nil {
			return err
		}
		return errors.Join(w.writeFrame(framePart, []byte("keys/late")), w.out.Flush())
	}
	unsigned := func(w *Writer) error {
		w.sum.Write([]byte{1})
		return f.end(w)
	}
	for name, c := range map[string]struct {
		steps []func(*Writer) error
		want  string
	}{
		"data before a part":     {[]func(*Writer) error{frame(frameData, "x"), state, f.end}, "before the first part"},
		"no state":               {[]func(*Writer) error{f.end}, "the state is missing"},
		"a key before the state": {[]func(*Writer) error{frame(framePart, "keys/a"), state, f.end}, "unexpected part"},
		"two states":             {[]func(*Writer) error{state, frame(framePart, StatePart), f.end}, "unexpected part"},
		"a part twice":           {[]func(*Writer) error{state, frame(framePart, "keys/a"), frame(framePart, "keys/a"), f.end}, "unexpected part"},
		"a path":                 {[]func(*Writer) error{state, frame(framePart, "/etc/passwd"), f.end}, "unexpected part"},
		"a short file header":    {[]func(*Writer) error{state, frame(frameFile, "x"), f.end}, "header of a stored file"},
		"a file that is too big": {[]func(*Writer) error{state, frame(frameFile, strings.Repeat("x", fileHeadLen)), f.end}, "exceeds the limit"},
		"a file without an end":  {[]func(*Writer) error{state, frame(frameFile, string(make([]byte, fileHeadLen))), f.end}, "in a stored file"},
		"an end without a file":  {[]func(*Writer) error{state, frame(frameFileEnd, ""), f.end}, "frame type 5"},
		"an unknown frame":       {[]func(*Writer) error{state, frame(9, "x"), f.end}, "frame type 9"},
		"something behind":       {[]func(*Writer) error{state, late}, "trailing data"},
		"another content":        {[]func(*Writer) error{state, unsigned}, "does not match the signature of ada@desk"},
		"another fleet": {[]func(*Writer) error{state, other(func(s *identity.FileSignature) {
			s.Fleet = fleet.ID(strings.Repeat("0", 32))
		})}, "signed for fleet"},
		"no signature": {[]func(*Writer) error{state, func(w *Writer) error { return w.out.Flush() }}, "unexpected EOF"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := readPlain(bytes.NewReader(f.inner(t, c.steps...)), extraction{})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
	if _, err := readPlain(bytes.NewReader(f.inner(t, state, f.end)), extraction{}); err != nil {
		t.Error("valid backup:", err)
	}
	newer := f.inner(t, state, f.end)
	newer[len(magic)] = version + 1
	_, err := readPlain(bytes.NewReader(newer), extraction{})
	testcheck.Error(t, err, fleet.Invalid, "it has version 5")
}

// TestGolden checks that a stored version 1 backup is still readable.
func TestGolden(t *testing.T) {
	path := filepath.Join("testdata", "backup.v1")
	if *testcheck.Update {
		f := newTestFleet(t)
		b := f.inner(t, f.stateStep(t), frame(framePart, "keys/a"), frame(frameData, "key"), f.end)
		testcheck.NoError(t, os.WriteFile(path, b, 0o644))
	}
	b, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	got, err := readPlain(bytes.NewReader(b), extraction{})
	testcheck.NoError(t, err)
	if nodes := got.State().Nodes(); len(nodes) != 1 || nodes[0].Name != "host1" || string(got.Parts["keys/a"]) != "key" || !got.SignedByOperator() {
		t.Errorf("got %+v with %v", nodes, got.Parts)
	}
}

func FuzzRead(f *testing.F) {
	fl := newTestFleet(f)
	f.Add(fl.inner(f, fl.stateStep(f), fl.end))
	f.Add(fl.inner(f, fl.stateStep(f), frame(framePart, "keys/a"), frame(frameData, "key"), fl.end))
	f.Add(fl.withFiles(f, newTestStore()))
	f.Add([]byte(magic))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := readPlain(bytes.NewReader(b), extraction{})
		if (got == nil || got.FSM == nil) && err == nil {
			t.Error("neither a backup nor an error")
		}
	})
}
