package filestore

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/spec/fileset"
)

func nodeID(n byte) fleet.NodeID { return fleet.NodeIDOf(fleet.PublicKey{n}) }

// testHost is a store in a fleet whose two voters, 8 and 9, must agree.
type testHost struct {
	*Store
	t      *testing.T
	id     fleet.NodeID
	dir    string
	client *rpc.Client
}

func (h *testHost) ID() fleet.NodeID            { return h.id }
func (h *testHost) RPC() *rpc.Client            { return h.client }
func (h *testHost) File(name string) string     { return filepath.Join(h.dir, name) }
func (*testHost) Voters() []fleet.NodeID        { return []fleet.NodeID{nodeID(8), nodeID(9)} }
func (*testHost) Trust() *identity.Trust        { return &identity.Trust{K: 2} }
func (*testHost) Log(string) *slog.Logger       { return slog.New(slog.DiscardHandler) }
func (*testHost) CheckPeer(identity.Peer) error { return nil }

func newHost(t *testing.T, net *rpctest.Net, n byte) *testHost {
	h := &testHost{t: t, id: nodeID(n), dir: t.TempDir(), client: net.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: nodeID(n)})}
	h.Store = New(h)
	net.Serve(t, h.id, h.Answer)
	return h
}

// serveVoters starts one voter for each answer. The others are offline.
func serveVoters(t *testing.T, net *rpctest.Net, answers ...*rpc.StoredSetsResponse) {
	for i, answer := range answers {
		net.Serve(t, nodeID(byte(8+i)), func(s *rpc.Server) {
			rpc.MethodStoredSets.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.StoredSetsResponse, error) { return answer, nil })
		})
	}
}

// upload stores a set as an import does before it writes the definition.
func (h *testHost) upload(contents ...string) fleet.Digest {
	var entries []fileset.Entry
	for _, c := range contents {
		testcheck.NoError(h.t, h.Save(fileOf(c), strings.NewReader(c)))
		entries = append(entries, fileset.Entry{Name: c, File: fileOf(c)})
	}
	digest, err := h.Keep(fileset.NewManifest(entries))
	testcheck.NoError(h.t, err)
	return digest
}

// keep runs the action fleet:keepFiles.
func (h *testHost) keep(manifest fleet.Digest, from ...any) error {
	return h.keepStep(h.t.Context(), &runcmd.Task{Step: &document.Step{Inputs: map[string]any{"manifest": manifest.String(), "from": from}}})
}

// expect checks which of the files a, b and c are intact, and that no partial file remains.
func (h *testHost) expect(want string) {
	h.t.Helper()
	got := slices.DeleteFunc([]string{"a", "b", "c"}, func(c string) bool { return !h.Has(fileOf(c)) })
	partial, _ := filepath.Glob(h.path("*.partial"))
	if strings.Join(got, "") != want || len(partial) > 0 {
		h.t.Errorf("the store has %q and %q, want %q", got, partial, want)
	}
}

func TestErrorNamesOfflineStoresBriefly(t *testing.T) {
	t.Parallel()
	var net rpctest.Net
	h := newHost(t, &net, 1)
	names := map[fleet.NodeID]string{nodeID(2): "db1", nodeID(3): "db2", nodeID(4): "db3", nodeID(5): "db4"}
	h.NameOf = func(id fleet.NodeID) string { return names[id] }

	stores := slices.Collect(maps.Keys(names))
	_, err := h.From(stores).Manifest(t.Context(), fleet.Sum(nil))
	testcheck.Error(t, err, fleet.Unavailable, "tried db1, db2, db3 and 1 more")
	if text := err.Error(); strings.Contains(text, "mi-") || len(text) > 250 {
		t.Errorf("the error has a host ID, or is too long: %s", text)
	}
}

func TestKeepFiles(t *testing.T) {
	t.Parallel()
	var net rpctest.Net
	source, h, offline, faulty := newHost(t, &net, 1), newHost(t, &net, 2), nodeID(3), nodeID(4)
	net.Serve(t, faulty, func(s *rpc.Server) {
		rpc.MethodFetchStored.Handle(s, func(_ context.Context, _ identity.Peer, _ []byte, _ io.Reader, w io.Writer) error {
			_, err := io.WriteString(w, "x")
			return err
		})
	})
	set := source.upload("a", "b", "c")
	testcheck.Error(t, h.keep(set, string(offline)), fleet.Unavailable, string(offline))
	testcheck.Error(t, h.keep(set, string(faulty)), fleet.NotFound, "the list of files")

	// No store has an intact b. That must not prevent copying c.
	testcheck.NoError(t, os.WriteFile(source.path(fileOf("b").SHA256), []byte("x"), 0o600))
	testcheck.Error(t, h.keep(set, string(faulty), string(source.id)), fleet.NotFound, "1 of 3 files are missing; b:")
	h.expect("ac")
	if state, _ := h.handleState(t.Context(), identity.Peer{}, &rpc.StoreStateRequest{Manifests: []fleet.Digest{set, {1}}}); !slices.Equal(state.Missing, []int{1, fleet.UnknownFiles}) {
		t.Errorf("the store reports %v missing files", state.Missing)
	}
	if _, err := os.Stat(source.path(fileOf("b").SHA256)); err == nil {
		t.Error("the source kept a file that it found damaged")
	}

	source.upload("b")
	testcheck.NoError(t, h.fetchMissing(t.Context(), set, h.From([]fleet.NodeID{offline, faulty}, []fleet.NodeID{source.id}), h.Has))
	h.expect("abc")
}

// A snapshot has more files than a store's rate limit allows in one burst.
func TestKeepManyFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net rpctest.Net
		var contents []string
		for i := range 100 {
			contents = append(contents, fmt.Sprint(i))
		}
		source := newHost(t, &net, 1)
		testcheck.NoError(t, newHost(t, &net, 2).keep(source.upload(contents...), string(source.id)))
	})
}

func TestRepair(t *testing.T) {
	t.Parallel()
	var net rpctest.Net
	other, h := newHost(t, &net, 1), newHost(t, &net, 2)
	all := &rpc.StoredSetsResponse{Sets: []rpc.StoredSet{{Manifest: other.upload("a", "b"), Stores: []fleet.NodeID{h.id}, Former: []fleet.NodeID{other.id}}, {Manifest: other.upload("c"), Stores: []fleet.NodeID{other.id}}}}
	serveVoters(t, &net, all, all)
	for _, damage := range []struct {
		content  string
		verified time.Time // only the daily check reads the files
	}{{"", time.Now()}, {"longer", time.Now()}, {"x", time.Now().Add(-verifyEvery - time.Hour)}} {
		if damage.content != "" {
			testcheck.NoError(t, os.WriteFile(h.path(fileOf("a").SHA256), []byte(damage.content), 0o600))
		}
		testcheck.NoError(t, (&reconciler{Store: h.Store, verified: damage.verified}).reconcile(t.Context()))
		h.expect("ab")
	}
}

// After all voters were replaced, no definition names a host that has the files.
func TestHandoverFromFormerVoter(t *testing.T) {
	t.Parallel()
	var net rpctest.Net
	former, h := newHost(t, &net, 1), newHost(t, &net, 2)
	set := former.upload("a", "b")
	all := &rpc.StoredSetsResponse{Sets: []rpc.StoredSet{{Manifest: set, Stores: []fleet.NodeID{nodeID(3), h.id}}}} // 3 is offline
	serveVoters(t, &net, all, all)
	for _, host := range []*testHost{former, h} {
		testcheck.NoError(t, (&reconciler{Store: host.Store, verified: time.Now()}).reconcile(t.Context()))
		host.expect("ab")
	}
}

// simulate runs a subtest in virtual time, in which RPC servers stop without a delay.
func simulate(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// The host has the set {a, b}, the set {b} that is always defined, and the file c without a set.
func TestSweep(t *testing.T) {
	const day = 24 * time.Hour
	for name, tt := range map[string]struct {
		marker string // of {a, b}; the fleet is in epoch 2
		age    time.Duration
		store  byte   // the host that a definition of {a, b} names; 0 for no definition
		fault  string // see below
		want   string
	}{
		"defined":                     {"2", 40 * day, 1, "", "ab"},
		"removed":                     {"2", 0, 0, "", "bc"},
		"import in progress":          {pending, day - time.Hour, 0, "", "abc"},
		"abandoned import":            {pending, day + time.Hour, 0, "", "b"},
		"lost in a restore":           {"1", 29 * day, 0, "", "ab"},
		"lost in an old restore":      {"1", 31 * day, 0, "", "b"},
		"new store is complete":       {"2", 2 * day, 2, "", "b"},
		"new store is incomplete":     {"2", 2 * day, 3, "", "ab"},
		"new store is offline":        {"2", 2 * day, 4, "", "ab"},
		"voters are offline":          {"2", 2 * day, 0, "no voter", "abc"},
		"only one voter answers":      {"2", 2 * day, 0, "one voter", "abc"},
		"voters disagree":             {"2", 2 * day, 0, "disagree", "abc"},
		"defined manifest is missing": {"2", 2 * day, 1, "no manifest", "abc"},
	} {
		simulate(t, name, func(t *testing.T) {
			var net rpctest.Net
			h, complete := newHost(t, &net, 1), newHost(t, &net, 2)
			newHost(t, &net, 3)
			set := h.upload("a", "b")
			testcheck.NoError(t, complete.keep(set, string(h.id)))
			testcheck.NoError(t, h.writeMarker(set, tt.marker))
			testcheck.NoError(t, h.Save(fileOf("c"), strings.NewReader("c")))
			all := &rpc.StoredSetsResponse{Epoch: 2, Sets: []rpc.StoredSet{{Manifest: h.upload("b"), Stores: []fleet.NodeID{h.id}}}}
			if tt.store != 0 {
				all.Sets = append(all.Sets, rpc.StoredSet{Manifest: set, Stores: []fleet.NodeID{nodeID(tt.store)}})
			}
			paths, _ := filepath.Glob(h.path("*"))
			for _, path := range paths {
				testcheck.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-tt.age)))
			}
			switch tt.fault {
			case "no voter":
			case "one voter":
				serveVoters(t, &net, all)
			case "disagree":
				serveVoters(t, &net, all, &rpc.StoredSetsResponse{Epoch: 2})
			case "no manifest":
				testcheck.NoError(t, os.Remove(h.path(set.String())))
				fallthrough
			default:
				serveVoters(t, &net, all, all)
			}
			if err := (&reconciler{Store: h.Store, verified: time.Now()}).reconcile(t.Context()); (err != nil) != (tt.fault != "") {
				t.Errorf("got the error %v", err)
			}
			h.expect(tt.want)
		})
	}
}

func TestFullDiskChangesNothing(t *testing.T) {
	h := newHost(t, new(rpctest.Net), 1)
	h.upload("a")
	before, _ := filepath.Glob(h.path("*"))
	for _, content := range []string{"a", "b"} {
		testcheck.Error(t, h.Save(fileset.File{SHA256: fileOf(content).SHA256, Size: 1 << 60}, strings.NewReader(content)), fleet.TooLarge, "not enough disk space")
	}
	h.expect("a")
	if after, _ := filepath.Glob(h.path("*")); !slices.Equal(after, before) {
		t.Errorf("the files changed from %q to %q", before, after)
	}
}

func fileOf(content string) fileset.File {
	return fileset.File{SHA256: fleet.Sum([]byte(content)).String(), Size: int64(len(content))}
}
