//go:build unix

package filecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/transport"
)

// network is hosts that are connected by pipes, each with its own folder.
type network struct {
	*testing.T
	hosts []*testHost
	from  string // the client's folder
	order Order  // its Destination is relative to each host's folder
	tap   tap    // of the client's connections

	command   int
	uplink    *Uplink
	mu        sync.Mutex // guards sourceErr
	sourceErr error
}

// tap sees each write of a sender, and how much was written before. An error cuts the connection.
type tap func(written int, b []byte) error

type tapped struct {
	net.Conn
	tap     tap
	written int
}

func (c *tapped) Write(b []byte) (int, error) {
	if c.tap != nil {
		b = bytes.Clone(b)
		if err := c.tap(c.written, b); err != nil {
			return 0, errors.Join(err, c.Close())
		}
	}
	c.written += len(b)
	return c.Conn.Write(b)
}

func cutAfter(chunks int) tap {
	return func(written int, _ []byte) error {
		if written > chunks*minChunk {
			return net.ErrClosed
		}
		return nil
	}
}

type testHost struct {
	net       *network
	id        fleet.NodeID
	dir, data string
	part      *Peer
	tap       tap
	report    Report
	changes   []string
	err       error
}

func (h *testHost) ID() fleet.NodeID        { return h.id }
func (h *testHost) File(name string) string { return filepath.Join(h.data, name) }
func (h *testHost) Life() context.Context   { return h.net.Context() }
func (h *testHost) Log(string) *slog.Logger { return slog.New(slog.DiscardHandler) }

func (h *testHost) Dial(_ context.Context, _ transport.Proto, _ fleet.Role, node fleet.NodeID, _ fleet.Role) (net.Conn, error) {
	for _, peer := range h.net.hosts {
		if peer.id == node {
			here, there := net.Pipe()
			go peer.part.Serve(h.Life(), &tapped{Conn: there, tap: peer.tap}, h.id)
			return here, nil
		}
	}
	time.Sleep(5 * time.Second)
	return nil, errors.New("timed out")
}

func nodeID(i int) fleet.NodeID { return fleet.NodeID(fmt.Sprintf("mi-%017x", i)) }

// newNetwork returns sites of the given sizes.
func newNetwork(t *testing.T, fanout int, sites ...int) *network {
	n := &network{T: t, from: t.TempDir()}
	for _, size := range sites {
		site := Site{Fanout: fanout}
		for range size {
			h := &testHost{net: n, id: nodeID(len(n.hosts)), dir: t.TempDir(), data: t.TempDir()}
			h.part = NewPeer(h, nil)
			n.hosts, site.Stops = append(n.hosts, h), append(site.Stops, Stop{ID: h.id, Attached: true})
		}
		n.order.Route = append(n.order.Route, site)
	}
	return n
}

// copy runs one command on all hosts.
func (n *network) copy(sources ...string) {
	n.Helper()
	var paths []string
	for _, source := range sources {
		paths = append(paths, n.from+"/"+source)
	}
	s, err := Scan(n.Context(), paths, n.order.Rules, func(_, _ int64) {})
	testcheck.NoError(n, err)
	n.command, n.uplink = n.command+1, &Uplink{Rate: n.order.Rate}
	var running sync.WaitGroup
	for _, h := range n.hosts {
		client, host := net.Pipe()
		h.part.admit = func(context.Context, fleet.PublicKey, []byte) (net.Conn, error) { return host, nil }
		running.Go(func() {
			err := s.Serve(n.Context(), &tapped{Conn: client, tap: n.tap}, n.uplink, func(int64) {})
			n.mu.Lock()
			defer n.mu.Unlock()
			n.sourceErr = errors.Join(n.sourceErr, err)
		})
		running.Go(func() {
			ctx, cancel := context.WithCancel(n.Context())
			defer cancel()
			var out bytes.Buffer
			o := n.order
			o.Destination, o.Manifest, h.report = h.dir+"/"+o.Destination, s.Digest(), Report{}
			h.err = h.part.Receive(ctx, &Task{Command: fleet.CommandID(fmt.Sprint(n.command)), Stdout: &out}, &o)
			var err error
			if h.report, h.changes, err = ParseReport(out.String()); err != nil {
				n.Errorf("report of %s: %v", h.id, err)
			}
		})
	}
	running.Wait()
}

// wantCopied checks that hosts have exactly the client's files.
func (n *network) wantCopied(hosts ...*testHost) {
	n.Helper()
	for _, h := range hosts {
		testcheck.NoError(n, h.err)
		wantTree(n.T, h.dir, readTree(n.T, n.from))
	}
}

func (n *network) wantSent(chunks int64) {
	n.Helper()
	if got := n.uplink.Sent.Load() / minChunk; got != chunks {
		n.Errorf("the client sent %d chunks, want %d", got, chunks)
	}
}

// tree has the content of each file, "-> TARGET" for a link, and "/" for an empty folder.
type tree map[string]string

func randomChunks(n int) string {
	b := make([]byte, n*minChunk)
	rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return string(b)
}

func writeTree(t *testing.T, dir string, files tree) {
	t.Helper()
	for name, content := range files {
		path := filepath.Join(dir, name)
		testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if target, ok := strings.CutPrefix(content, "-> "); ok {
			testcheck.NoError(t, os.Symlink(target, path))
		} else if content == "/" {
			testcheck.NoError(t, os.Mkdir(path, 0o755))
		} else {
			testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o644))
		}
	}
}

func readTree(t *testing.T, dir string) tree {
	t.Helper()
	files := tree{}
	testcheck.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		name, below := strings.CutPrefix(path, dir+"/")
		if err != nil || !below {
			return err
		}
		delete(files, filepath.Dir(name))
		if target, notLink := os.Readlink(path); notLink == nil {
			files[name] = "-> " + target
		} else if files[name] = "/"; !d.IsDir() {
			b, err := os.ReadFile(path)
			files[name] = string(b)
			return err
		}
		return nil
	}))
	return files
}

func wantTree(t *testing.T, dir string, want tree) {
	t.Helper()
	if got := readTree(t, dir); !maps.Equal(got, want) {
		t.Errorf("%s has %.40q, want %.40q", dir, got, want)
	}
}

func wantError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got the error %v, want one with %q", err, part)
	}
}
