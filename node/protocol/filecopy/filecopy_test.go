//go:build unix

package filecopy

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestDataEntersEachSiteOnce(t *testing.T) {
	n := newNetwork(t, 2, 4, 4, 4)
	big := randomChunks(4)
	writeTree(t, n.from, tree{"big": big, "a/b/empty": "", "a/no files": "/", "a/link": "-> /etc", "a/\n*é\\": ""})
	writeTree(t, n.hosts[4].dir, tree{"big/kept": ""}) // the first host of the second site fails
	n.copy("")
	wantError(t, n.hosts[4].err, "big: it is a folder")
	n.wantCopied(slices.Concat(n.hosts[:4], n.hosts[5:])...)
	n.wantSent(4)
	var entered [3]int
	for i, h := range n.hosts {
		for from, bytes := range h.report.From {
			if site, _, ok := n.order.Route.find(from); !ok || site != i/4 {
				entered[i/4] += int(bytes)
			}
		}
	}
	if entered != [3]int{len(big), len(big), len(big)} {
		t.Errorf("%v bytes entered the sites, want %d each", entered, len(big))
	}
}

func TestOnlyChangesAreSent(t *testing.T) {
	n := newNetwork(t, 1, 2)
	big := randomChunks(4)
	for _, step := range []struct {
		content string
		sent    int64
		changed int
	}{{big, 4, 1}, {big, 0, 0}, {"x" + big[1:], 1, 1}, {"x" + big[1:minChunk+5], 0, 1}} {
		writeTree(t, n.from, tree{"f": step.content})
		n.copy("f")
		n.wantCopied(n.hosts...)
		if n.wantSent(step.sent); n.hosts[1].report.Changed != step.changed {
			t.Errorf("got %+v, want %d changed", n.hosts[1].report, step.changed)
		}
	}
}

func TestFaultyRelay(t *testing.T) {
	alterFrom := func(offset int) tap {
		return func(written int, b []byte) error {
			if written >= offset {
				b[len(b)-1] ^= 1
			}
			return nil
		}
	}
	for name, c := range map[string]struct {
		tap   tap
		named []fleet.NodeID
	}{
		"alters a chunk":      {alterFrom(2 * minChunk), []fleet.NodeID{nodeID(1)}},
		"alters the manifest": {alterFrom(0), []fleet.NodeID{nodeID(1)}},
		"dies":                {cutAfter(2), nil},
		"hangs":               {func(int, []byte) error { time.Sleep(2 * readTimeout); return nil }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, 1, 4)
				writeTree(t, n.from, tree{"f": randomChunks(6)})
				n.hosts[1].tap = c.tap
				n.copy("f")
				n.wantCopied(n.hosts...)
				n.wantSent(6)
				r := n.hosts[2].report
				if !slices.Equal(r.Corrupt, c.named) || r.From[nodeID(0)] == 0 || r.From[nodeID(0)]+r.From[nodeID(1)] != 6*minChunk {
					t.Errorf("got %+v, want %v named, and the rest of the file from the first host", r, c.named)
				}
				time.Sleep(2 * readTimeout)
			})
		})
	}
}

// interrupt leaves the hosts with the old file, and with 4 of the 6 chunks of a new one.
func interrupt(t *testing.T) *network {
	n := newNetwork(t, 1, 1)
	writeTree(t, n.from, tree{"f": randomChunks(6)})
	h := n.hosts[0]
	writeTree(t, h.dir, tree{"f": "old"})
	n.tap = cutAfter(4)
	n.copy("f")
	if files := readTree(t, h.dir); !Retryable(h.err) || files["f"] != "old" || len(files) != 2 {
		t.Fatalf("got %v and %.20q, want a lost connection, the old file and a partial one", h.err, files)
	}
	n.tap = nil
	return n
}

func TestResumeAfterRestart(t *testing.T) {
	n := interrupt(t)
	n.hosts[0].part = NewPeer(n.hosts[0], nil)
	n.copy("f")
	n.wantCopied(n.hosts...)
	n.wantSent(2)
	wantTree(t, n.hosts[0].data, tree{partialsFolder: "/"})
}

func TestAbandonedPartialsExpire(t *testing.T) {
	h := interrupt(t).hosts[0]
	testcheck.NoError(t, h.part.partials.sweep(time.Now().Add(keepPartials-time.Hour)))
	if len(readTree(t, h.dir)) != 2 {
		t.Error("the partial file was removed early")
	}
	testcheck.NoError(t, h.part.partials.sweep(time.Now().Add(keepPartials+time.Hour)))
	wantTree(t, h.dir, tree{"f": "old"})
}

// midway calls do once, after two chunks.
func midway(do func()) tap {
	once := sync.OnceFunc(do)
	return func(written int, _ []byte) error {
		if written > 2*minChunk {
			once()
		}
		return nil
	}
}

func TestChangingSource(t *testing.T) {
	big := randomChunks(6)
	for name, content := range map[string]string{"grows": big + "x", "shrinks": "x", "is edited": big[1:] + "x"} {
		n := newNetwork(t, 1, 2)
		writeTree(t, n.from, tree{"a": "new", "f": big})
		writeTree(t, n.hosts[1].dir, tree{"a": "old", "f": "old"})
		n.tap = midway(func() { writeTree(t, n.from, tree{"f": content}) })
		n.copy("")
		wantError(t, n.hosts[1].err, "f: the source changed")
		if files := readTree(t, n.hosts[1].dir); !errors.Is(n.sourceErr, ErrChanged) || files["a"]+files["f"] != "oldold" || n.hosts[1].report.Corrupt != nil {
			t.Errorf("a source that %s gave %v, %.20q and %+v", name, n.sourceErr, files, n.hosts[1].report)
		}
	}
}

func TestDamagedPartialIsNotInstalled(t *testing.T) {
	n := newNetwork(t, 1, 1)
	h := n.hosts[0]
	writeTree(t, n.from, tree{"f": randomChunks(6)})
	n.tap = midway(func() {
		partials, _ := filepath.Glob(h.dir + "/" + partialPrefix + "*")
		f, _ := os.OpenFile(partials[0], os.O_WRONLY, 0)
		f.WriteString("damage")
		f.Close()
	})
	if n.copy("f"); !errors.Is(h.err, errDamaged) || readTree(t, h.dir)["f"] != "" {
		t.Fatalf("got %v, want %v and no file", h.err, errDamaged)
	}
	n.copy("f")
	n.wantCopied(h)
	n.wantSent(1)
}

func TestOnlyTheRouteIsServed(t *testing.T) {
	n := newNetwork(t, 1, 2)
	writeTree(t, n.from, tree{"f": "confidential"})
	n.copy("f")
	for id, served := range map[fleet.NodeID]bool{nodeID(1): true, nodeID(2): false} {
		conn, _ := (&testHost{net: n, id: id}).Dial(t.Context(), "", 0, nodeID(0), 0)
		if _, err := fetchManifest(conn, "1", fleet.Digest{}); (err == nil) != served {
			t.Errorf("%s: got %v, want served=%v", id, err, served)
		}
	}
}

func TestEditAfterACopyIsNoCorruption(t *testing.T) {
	n := newNetwork(t, 1, 2)
	writeTree(t, n.from, tree{"f": "copied"})
	n.copy("f")
	writeTree(t, n.hosts[0].dir, tree{"f": "edited"})
	conn, _ := n.hosts[1].Dial(t.Context(), "", 0, nodeID(0), 0)
	testcheck.NoError(t, sendRequest(conn, &request{Command: "1", Chunks: []byte{1}}))
	_, err := readData(conn, minChunk)
	wantError(t, err, "f: the file has changed since")
}

// The clock is simulated. At this rate, the last hosts wait longer than readTimeout for their first chunk.
func TestBandwidthLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perChunk = 16 * time.Second
		n := newNetwork(t, 1, 4)
		n.order.Rate = minChunk / 16
		writeTree(t, n.from, tree{"f": randomChunks(4)})
		began := time.Now()
		n.copy("f")
		n.wantCopied(n.hosts...)
		if took := time.Since(began).Round(time.Second); took != (4+3)*perChunk {
			t.Errorf("4 chunks through 3 relays took %s, want %s", took, (4+3)*perChunk)
		}
	})
}

func TestOneWriterPerFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 1, 1)
		h := n.hosts[0]
		writeTree(t, n.from, tree{"f": "new"})
		dir, _ := filepath.EvalSymlinks(h.dir)
		release, err := h.part.partials.claim(t.Context(), "other", &destination{base: dir, writer: string(h.id), m: &Manifest{entries: []entry{{Path: "f"}}}})
		testcheck.NoError(t, err)
		n.copy("f")
		wantError(t, h.err, "fleet command cancel other")
		time.AfterFunc(claimTimeout/2, func() { release(true) })
		n.copy("f")
		n.wantCopied(h)
	})
}

func TestUnreachablePeersCostTwoTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, began := newNetwork(t, 1, 3, 9), time.Now()
		n.hosts = n.hosts[11:]
		writeTree(t, n.from, tree{"f": "new"})
		n.copy("f")
		if n.wantCopied(n.hosts...); time.Since(began) != 10*time.Second || !slices.Equal(n.hosts[0].report.Unreachable, []fleet.NodeID{nodeID(10)}) {
			t.Errorf("got %+v after %s, want its parent named after 10s", n.hosts[0].report, time.Since(began))
		}
	})
}
