package recordings

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/protocol/sessioncast"
	"fleet/node/system/disk"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// TestRecording encrypts a recording as a host, and decrypts it as an auditor.
func TestRecording(t *testing.T) {
	auditor, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	var kept []byte
	w := NewWriter(t.Context(), []age.Recipient{auditor.Recipient()}, func(_ context.Context, n uint32, sealed []byte) error {
		var b bytes.Buffer
		if err := wire.WriteFrame(&b, sessioncast.Frame(n, sealed)); err != nil {
			return err
		}
		if bytes.Contains(sealed, []byte("secret")) {
			t.Error("a chunk is not encrypted")
		}
		kept = append(kept, b.Bytes()...)
		return nil
	})
	text := strings.Repeat("a secret line\n", 20000) // more than two chunks
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
	testcheck.NoError(t, w.Close())
	if got, err := io.ReadAll(sessioncast.Open(bytes.NewReader(kept), auditor)); err != nil || string(got) != text {
		t.Errorf("%d bytes of %d came back: %v", len(got), len(text), err)
	}
	_, first, err := sessioncast.ReadFrame(bytes.NewReader(kept))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(sessioncast.Open(bytes.NewReader(kept[8+len(first):]), auditor)); fleet.KindOf(err) != fleet.Corrupt {
		t.Errorf("without its first chunk: %v", err)
	}
}

// The session ends if no voter accepts the recording.
func TestRecordingRefused(t *testing.T) {
	auditor, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	refusal := fleet.Errorf(fleet.Denied, "no")
	w := NewWriter(t.Context(), []age.Recipient{auditor.Recipient()}, func(context.Context, uint32, []byte) error { return refusal })
	if _, err := io.WriteString(w, "x"); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); !errors.Is(err, refusal) {
		t.Errorf("closed with %v", err)
	}
}

// Writes block for up to a minute while the voters are behind.
func TestRecordingWaits(t *testing.T) {
	auditor, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		taken := make(chan struct{})
		answer := error(nil)
		w := NewWriter(t.Context(), []age.Recipient{auditor.Recipient()}, func(context.Context, uint32, []byte) error {
			<-taken
			return answer
		})
		wrote := 0
		write := func(parts int) {
			for range parts {
				if _, err := w.Write(make([]byte, maxBuffered/2)); err != nil {
					return
				}
				wrote++
			}
		}
		go write(5)
		synctest.Wait()
		if wrote != 3 { // the third write found exactly 1 MiB buffered, which is within the limit
			t.Errorf("%d writes of 512 KiB succeeded while delivery was blocked", wrote)
		}
		close(taken)
		synctest.Wait()
		if wrote != 5 {
			t.Errorf("%d writes of 512 KiB succeeded after delivery resumed", wrote)
		}

		answer = fleet.Errorf(fleet.Unavailable, "away")
		began := time.Now()
		write(100)
		if took := time.Since(began); took < deliverTimeout || took > deliverTimeout+2*retryDelay || wrote > 9 {
			t.Errorf("without voters, writing failed after %s and %d writes of 512 KiB", took, wrote)
		}
		if err := w.Close(); fleet.KindOf(err) != fleet.Unavailable {
			t.Errorf("closed with %v", err)
		}
	})
}

// voter is the Host of a single-voter fleet.
type voter struct {
	Host
	dir    string
	budget *disk.Budget
	store  *state.Store
}

func (v voter) Name() string              { return "voter1" }
func (v voter) File(name string) string   { return filepath.Join(v.dir, name) }
func (v voter) Disk() *disk.Budget        { return v.budget }
func (v voter) Store() *state.Store       { return v.store }
func (voter) OtherVoters() []fleet.NodeID { return nil }
func (voter) Stamp() time.Time            { return time.Now() }
func (voter) Now() time.Time              { return time.Now() }

// Recordings can use half of the disk budget, and are counted again after a restart.
func TestDiskBudget(t *testing.T) {
	dir := t.TempDir()
	v := voter{dir: dir, budget: disk.New(dir, 10<<10, time.Now)}
	k := NewStore(v)
	piece := func(n uint32) error {
		return k.appendChunk(&rpc.RecordRequest{Command: "6d5f1bb4-0000-4000-8000-000000000001", N: n, Sealed: make([]byte, 2000)})
	}
	for n := range uint32(2) {
		testcheck.NoError(t, piece(n))
	}
	if w := k.Warnings(); len(w) != 0 {
		t.Errorf("warned early: %v", w)
	}
	if err := piece(1); err != nil {
		t.Errorf("duplicate chunk: %v", err)
	}
	if err := piece(2); fleet.KindOf(err) != fleet.Unavailable || fleet.HintOf(err) == "" {
		t.Errorf("beyond half of the budget: %v", err)
	}
	again := NewStore(v)
	if err := again.sweep(); err != nil || again.Used() != k.Used() || k.Used() != 2*(2000+sessioncast.FrameHead) {
		t.Errorf("%d bytes, and %d after a restart: %v", k.Used(), again.Used(), err)
	}
}

var noParameters = wire.MustMarshal(map[string][]string{})

// A root session ends when its operator is limited to other accounts. The output up to then is
// still stored.
func TestSessionEndsWhenPermissionIsLost(t *testing.T) {
	const session, host, id = "6d5f1bb4-0000-4000-8000-000000000001", "mi-00000000000000002", "mi-00000000000000001"
	dir, net := t.TempDir(), &rpctest.Net{}
	v := voter{dir: dir, budget: disk.New(dir, 1<<20, time.Now), store: state.New()}
	k := NewStore(v)
	net.Serve(t, id, k.Answer)
	c := net.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: host})
	key, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	tx := v.store.Write()
	tx.PutNode(&fleet.Node{ID: host, Name: "web1", Labels: map[string]string{"role": "web"}})
	tx.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: session, Proof: identity.SignProof(key, identity.Proof{
		Fleet: fleet.IDOf(key.Public()), Operator: "kim", Key: key.Public().ID(), Operation: "SendCommand", NotAfter: 1,
	})})
	for _, role := range []string{"web", "db"} {
		tx.AddRoleVersion(role, state.RoleVersion{Rules: []fleet.AccessRule{{Operations: []string{"StartSession"}, Labels: map[string]string{"role": role}}}})
	}
	tx.Commit()
	n := uint32(0)
	for may, continues := range map[string]bool{
		"*": true, "SendCommand": true, "StartSession": true, "StartSession:root": true, "StartSession:deploy": false, "Read": false,
		"role web": true, "role db": false,
	} {
		kim := &fleet.Operator{Name: "kim", Keys: []fleet.PublicKey{key.Public()}, May: []string{may}}
		if role, ok := strings.CutPrefix(may, "role "); ok {
			kim.May, kim.Roles = nil, []string{role}
		}
		tx := v.store.Write()
		tx.PutOperator(kim)
		tx.PutCommand(&fleet.Command{ID: session, DocumentName: entry.SessionDocument, Operator: "kim", Targets: []fleet.NodeID{host}, Parameters: noParameters})
		tx.Commit()
		before := k.Used()
		_, err := rpc.MethodRecord.Call(t.Context(), c, rpc.QuorumHost(id), &rpc.RecordRequest{Command: session, N: n, Sealed: []byte("x")})
		if continues && err != nil || !continues && fleet.KindOf(err) != fleet.Denied || k.Used() == before {
			t.Errorf("%s: %v, %d bytes stored; want the chunk stored, and session continues = %v", may, err, k.Used()-before, continues)
		}
		n++
	}
}

// laggingVoter catches up only when it reads consistently.
type laggingVoter struct {
	voter
	catchUp func() error
}

func (v laggingVoter) Read(context.Context) (*state.Store, error) { return v.store, v.catchUp() }

// A host accepts the first answer that lets a session continue, so a stale one would save a revoked operator.
func TestLaggingVoterDoesNotLetASessionContinue(t *testing.T) {
	const session, host, id = "6d5f1bb4-0000-4000-8000-000000000001", "mi-00000000000000002", "mi-00000000000000001"
	key, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	dir, store := t.TempDir(), state.New()
	permit := func(may string) {
		tx := store.Write()
		defer tx.Commit()
		tx.PutNode(&fleet.Node{ID: host, Name: "web1"})
		tx.PutOperator(&fleet.Operator{Name: "kim", Keys: []fleet.PublicKey{key.Public()}, May: []string{may}})
		tx.PutCommand(&fleet.Command{ID: session, DocumentName: entry.SessionDocument, Operator: "kim", Targets: []fleet.NodeID{host}, Parameters: noParameters})
		tx.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: session, Proof: identity.SignProof(key, identity.Proof{
			Fleet: fleet.IDOf(key.Public()), Operator: "kim", Operation: "SendCommand", NotAfter: 1,
		})})
	}
	for want, catchUp := range map[fleet.Kind]func() error{
		fleet.Denied:      func() error { permit("Read"); return nil },
		fleet.Unavailable: func() error { return fleet.Errorf(fleet.NoQuorum, "cut off") },
	} {
		permit("StartSession")
		net := &rpctest.Net{}
		net.Serve(t, id, NewStore(laggingVoter{voter{dir: dir, budget: disk.New(dir, 1<<20, time.Now), store: store}, catchUp}).Answer)
		_, err := rpc.MethodRecord.Call(t.Context(), net.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: host}), rpc.QuorumHost(id), &rpc.RecordRequest{Command: session})
		testcheck.Error(t, err, want, "")
	}
}

// After a restore, nobody can list or revoke the sessions that started after the backup.
func TestUnknownSessionIsHungUp(t *testing.T) {
	const session, host, id = "6d5f1bb4-0000-4000-8000-000000000001", "mi-00000000000000002", "mi-00000000000000001"
	for _, behind := range []error{nil, fleet.Errorf(fleet.NoQuorum, "cut off")} {
		dir, net := t.TempDir(), &rpctest.Net{}
		v := laggingVoter{voter{dir: dir, budget: disk.New(dir, 1<<20, time.Now), store: state.New()}, func() error { return behind }}
		net.Serve(t, id, NewStore(v).Answer)
		_, err := rpc.MethodRecord.Call(t.Context(), net.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: host}), rpc.QuorumHost(id), &rpc.RecordRequest{Command: session})
		if IsExpired(err) != (behind == nil) || IsRevoked(err) {
			t.Errorf("catching up gave %v, and the answer is %v; want a hangup only from a voter that has caught up", behind, err)
		}
	}
}
