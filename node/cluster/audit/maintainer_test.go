package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/node/spec/warning"
	"fleet/node/system/disk"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

var firstHour = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// hourlyLines returns a chain with one line an hour.
func hourlyLines(n int, operator fleet.OperatorName) [][]byte {
	lines, prev := make([][]byte, n), fleet.Digest{}
	for i := range lines {
		lines[i] = entry.EncodeLine(&fleet.AuditRecord{
			Seq: uint64(i + 1), Time: firstHour.Add(time.Duration(i) * time.Hour).Format(fleet.AuditTimeLayout), Prev: prev.String(),
			Activity: fleet.Activity{Kind: fleet.AuditChange, Action: "SendCommand", Operator: operator},
		})
		prev = fleet.Sum(lines[i])
	}
	return lines
}

// appendLines gives a store the lines from one number to another, and writes them.
func appendLines(t *testing.T, s *Store, lines [][]byte, first, last int) {
	t.Helper()
	for seq := first; seq <= last; seq++ {
		s.Append(uint64(seq), lines[seq-1])
	}
	testcheck.NoError(t, s.Flush())
}

// wantFiles compares the files of a directory with lines, byte for byte.
func wantFiles(t *testing.T, dir string, lines [][]byte) {
	t.Helper()
	var got, want []byte
	s := Open(dir)
	for _, k := range s.Segments() {
		_, text, err := s.File(k)
		testcheck.NoError(t, err)
		got = append(got, text...)
	}
	for _, line := range lines {
		want = append(append(want, line...), '\n')
	}
	if !bytes.Equal(got, want) {
		t.Fatalf("the files have %d lines from %d, which differ from the %d expected", bytes.Count(got, []byte("\n")), auditformat.SeqOf(got), len(lines))
	}
}

// fakeHost is a leader whose state ends with a given line. Its peers answer over real RPC.
type fakeHost struct {
	t      *testing.T
	store  *state.Store
	net    *memnet.Network
	client *rpc.Client
	budget int64
	peers  []fleet.NodeID
	asked  atomic.Int64

	mu       sync.Mutex // guards the fields below
	noQuorum bool
	noted    []entry.Note
}

func newFakeHost(t *testing.T, lines [][]byte) *fakeHost {
	h := &fakeHost{t: t, store: state.New(), net: memnet.New(1), budget: 1 << 30}
	own := h.net.Host("10.0.0.100")
	h.client = rpc.NewClient(func(ctx context.Context, id fleet.NodeID, _ fleet.Role) (net.Conn, error) {
		return own.DialContext(ctx, "tcp", string(id)+":1")
	})
	t.Cleanup(func() { h.client.Close(); h.net.Close() })
	txn := h.store.Write()
	txn.SetFeatures(entry.MaxLevel, 1)
	txn.SetStamp(firstHour.Add(time.Duration(len(lines)) * time.Hour).UnixNano())
	txn.PutAudit(state.Audit{Seq: uint64(len(lines)), Hash: fleet.Sum(lines[len(lines)-1])})
	txn.Commit()
	return h
}

// addPeer adds a voter that has some lines.
func (h *fakeHost) addPeer(lines [][]byte) (down *atomic.Bool) {
	down = new(atomic.Bool)
	address := fmt.Sprint("10.0.0.", len(h.peers)+1)
	h.peers = append(h.peers, fleet.NodeID(address))
	l, err := h.net.Host(address).Listen("tcp", 1)
	testcheck.NoError(h.t, err)
	s := rpc.NewServer(h.Log(""), rpc.Methods, func(net.Conn) (identity.Peer, bool) { return identity.Peer{Node: h.ID(), Role: fleet.RoleQuorum}, true })
	rpc.MethodAuditLines.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.AuditLinesRequest) (*rpc.AuditLinesResponse, error) {
		if h.asked.Add(1); down.Load() {
			return nil, fleet.Errorf(fleet.Unavailable, "the voter is stopping")
		}
		return &rpc.AuditLinesResponse{Lines: parseSegment(req.Segment, append(bytes.Join(lines, []byte("\n")), '\n')).text()}, nil
	}))
	var wg sync.WaitGroup
	wg.Go(func() { s.Serve(h.t.Context(), l) })
	h.t.Cleanup(wg.Wait)
	return down
}

// startMaintainer runs a Maintainer until stop is called or the test ends.
func (h *fakeHost) startMaintainer(dir string, retention time.Duration) (k *Maintainer, stop func()) {
	k = New(h, dir, retention)
	ctx, cancel := context.WithCancel(h.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { k.Run(ctx) })
	stop = func() { cancel(); wg.Wait() }
	h.t.Cleanup(stop)
	time.Sleep(time.Second)
	return k, stop
}

func (*fakeHost) ID() fleet.NodeID              { return "mi-00000000000000001" }
func (h *fakeHost) Leader() fleet.NodeID        { return h.ID() }
func (h *fakeHost) OtherVoters() []fleet.NodeID { return h.peers }
func (h *fakeHost) Store() *state.Store         { return h.store }
func (*fakeHost) Stamp() time.Time              { return time.Now().AddDate(100, 0, 0) } // retention must not depend on it
func (h *fakeHost) QuorumRPC() *rpc.Client      { return h.client }
func (h *fakeHost) Disk() *disk.Budget          { return disk.New("", h.budget, time.Now) }
func (*fakeHost) Log(string) *slog.Logger       { return slog.New(slog.DiscardHandler) }

func (h *fakeHost) Propose(_ context.Context, body entry.Body) (raftfsm.Answer, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.noQuorum {
		return raftfsm.Answer{}, errors.New("no quorum")
	}
	b, err := entry.Encode(body)
	if err == nil {
		body, err = entry.Decode(b)
	}
	if err != nil || body.Check() != nil {
		h.t.Errorf("an invalid entry was proposed: %v", err)
		return raftfsm.Answer{}, err
	}
	h.noted = append(h.noted, body.(*entry.Notes).Notes...)
	return raftfsm.Answer{}, nil
}

const century = 100 * 365 * 24 * time.Hour

func TestGapsAreCopied(t *testing.T) {
	lines := hourlyLines(3500, "ada")
	for name, own := range map[string][2]int{"new voter": {1, 0}, "old lines": {1, 1500}, "new lines": {3400, 3500}, "one short": {1, 3499}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, dir := newFakeHost(t, lines), t.TempDir()
				appendLines(t, Open(dir), lines, own[0], own[1])
				h.addPeer(lines[:2500])
				h.addPeer(lines[2000:])
				k, _ := h.startMaintainer(dir, century)
				wantFiles(t, dir, lines)

				testcheck.NoError(t, errors.Join(os.Remove(k.path(1, true)), os.Remove(k.path(3, false))))
				time.Sleep(maintainEvery)
				wantFiles(t, dir, lines)
				asked := h.asked.Load()
				if time.Sleep(10 * maintainEvery); h.asked.Load() != asked {
					t.Error("a voter with the full trail asked for lines")
				}
			})
		})
	}
}

func TestForgedLinesAreNotCopied(t *testing.T) {
	lines, forged := hourlyLines(2500, "ada"), hourlyLines(2500, "eve")
	for name, genuine := range map[string]int{"all forged": 0, "genuine end": 100, "genuine newest segment": 452} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, dir, cut := newFakeHost(t, lines), t.TempDir(), len(lines)-genuine
				h.addPeer(append(forged[:cut:cut], lines[cut:]...))
				down := h.addPeer(lines)
				down.Store(true)
				h.startMaintainer(dir, century)
				time.Sleep(3 * time.Minute)
				wantFiles(t, dir, lines[cut:])
				down.Store(false)
				time.Sleep(3 * time.Minute)
				wantFiles(t, dir, lines)
			})
		})
	}
}

func TestLinesThatNobodyHasAreRarelyRequested(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines := hourlyLines(5000, "ada")
		h, dir := newFakeHost(t, lines), t.TempDir()
		h.addPeer(lines[4000:])
		h.startMaintainer(dir, century)
		time.Sleep(refetchInterval / 2)
		if wantFiles(t, dir, lines[4000:]); h.asked.Load() > 3+5 { // five are from checks
			t.Errorf("%d requests for two segments", h.asked.Load())
		}
	})
}

func TestTrimming(t *testing.T) {
	lines, full := hourlyLines(5*auditformat.SegmentLines+10, "ada"), Open(t.TempDir())
	appendLines(t, full, lines, 1, len(lines))
	for _, tc := range []struct {
		name      string
		retention time.Duration
		room      int64
		warns     bool
	}{
		{"retention", 1500 * time.Hour, full.Used() * 2, false},
		{"budget", century, full.Used() / 2, true},
	} {
		for _, own := range []int{0, len(lines)} {
			t.Run(fmt.Sprint(tc.name, " with ", own, " lines"), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h, dir := newFakeHost(t, lines), t.TempDir()
					appendLines(t, Open(dir), lines, 1, own)
					h.budget = 8 * tc.room
					h.addPeer(lines)
					k, stop := h.startMaintainer(dir, tc.retention)
					wantFiles(t, dir, lines[3*auditformat.SegmentLines:])
					if got := k.Warnings(); (len(got) == 1 && got[0].Code == warning.AuditBudget.Code) != tc.warns {
						t.Errorf("warnings: %v", got)
					}
					asked := h.asked.Load()
					stop()
					k, _ = h.startMaintainer(dir, tc.retention)
					if time.Sleep(2 * refetchInterval); h.asked.Load() != asked || k.Start() != FirstLine(3) {
						t.Errorf("after a restart: %d more requests, and the trail starts at %d", h.asked.Load()-asked, k.Start())
					}
				})
			})
		}
	}
}

func TestUnwritableDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines := hourlyLines(3000, "ada")
		h, dir := newFakeHost(t, lines), filepath.Join(t.TempDir(), "audit")
		testcheck.NoError(t, os.WriteFile(dir, nil, 0o600))
		h.addPeer(lines)
		k, _ := h.startMaintainer(dir, century)
		time.Sleep(5 * maintainEvery)
		if got := k.Warnings(); len(got) != 1 || got[0].Code != warning.AuditUnwritable.Code || h.asked.Load() > 6 {
			t.Errorf("warnings %v after %d requests", got, h.asked.Load())
		}
		testcheck.NoError(t, os.Remove(dir))
		time.Sleep(maintainEvery)
		if wantFiles(t, dir, lines); len(k.Warnings()) > 0 {
			t.Errorf("warnings after the repair: %v", k.Warnings())
		}
	})
}
