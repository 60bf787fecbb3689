package patch

// A snapshot is a frozen copy of package indexes and packages, which a host can patch from instead
// of its repositories. Its files form a set, which is kept on store hosts (package filestore).
//
// The worker process that runs the package manager has no connection to the fleet. It requests the
// files from the agent over a socket, exactly as it does when it patches through a peer (via.go).
// The agent downloads them from the stores, and the worker verifies them as it does a peer's.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"fleet/node/command/runcmd"
	"fleet/node/feature/filestore"
	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
	"fleet/node/system/pkgmanager"
)

// Snapshot is the snapshot that a step uses.
type Snapshot struct {
	patchspec.SnapshotUsed
	Skip    []string        `json:"Skip,omitempty"`
	Sets    []rpc.StoredSet `json:"Sets,omitempty"`    // see rpc.SnapshotResponse
	Problem string          `json:"Problem,omitempty"` // why the step has no snapshot, although it must use one
}

// UseSnapshot returns the snapshot that a step names, or else the host's default. It is nil if
// the step uses the host's repositories. Until stop is called, a worker in the step's directory
// can read it.
func (p *Part) UseSnapshot(ctx context.Context, t *runcmd.Task, name string) (s *Snapshot, stop func() error, err error) {
	s, err = p.snapshotForStep(ctx, t, name)
	if err != nil {
		return nil, nil, err
	}

	if s == nil || s.Problem != "" {
		return s, func() error { return nil }, nil
	}
	server := &snapshotServer{files: p.files, sets: s.Sets, temporary: filepath.Join(t.DirPath, "stored-file")}
	stop, err = p.Listen(filepath.Join(t.DirPath, socketFile), server.serve)
	return s, stop, err
}

// snapshotForStep chooses a step's snapshot and saves the choice, so that the step continues with
// the same one after a reboot.
func (p *Part) snapshotForStep(ctx context.Context, t *runcmd.Task, name string) (*Snapshot, error) {
	file := fmt.Sprintf("snapshot-%d.json", t.Number)
	if stored, err := t.Dir.ReadFile(file); err == nil {
		var saved *Snapshot
		if json.Unmarshal(stored, &saved) == nil {
			return saved, nil
		}
	}

	chosen := p.chooseSnapshot(ctx, t.Command, name)
	b, err := json.Marshal(chosen)
	if err != nil {
		return nil, err
	}
	return chosen, t.Dir.WriteFile(file, b, 0o600)
}

// hasSnapshotFile exists if the host had a default snapshot when it last asked.
const hasSnapshotFile = "has-snapshot"

// chooseSnapshot asks the voters which snapshot to use. If they give no agreed answer, the host
// falls back on its repositories only if the step names no snapshot, the host had no default last
// time, and no voter selected one.
func (p *Part) chooseSnapshot(ctx context.Context, command fleet.CommandID, name string) *Snapshot {
	if name == snapshot.None {
		return nil
	}

	_, err := os.Stat(filepath.Join(p.dir(), hasSnapshotFile))
	hadDefault := err == nil
	needsSnapshot := name != "" || hadDefault

	req := &rpc.SnapshotRequest{Command: command, Name: name}
	for attempt := 1; ; attempt++ {
		outcome := p.askVotersForSnapshot(ctx, req)
		if outcome.err == nil {
			return snapshotOf(outcome.agreed)
		}

		// One answer that requires a snapshot rules out the repositories, for all later attempts too.
		if outcome.anyRequiresSnapshot() {
			needsSnapshot = true
		}

		// Without any sign of a snapshot, retry only once, and only if no voter has answered.
		if !needsSnapshot && (outcome.anyAnswered() || attempt > 1) {
			return nil
		}

		failure := &Snapshot{Problem: "cannot ask the voters which snapshot to use: " + outcome.err.Error()}
		if attempt == voterAttempts {
			return failure
		}
		if !sleep.For(ctx, voterRetry) {
			return failure
		}
	}
}

// snapshotPoll is the outcome of asking the voters once which snapshot to use.
type snapshotPoll struct {
	agreed      *rpc.SnapshotResponse   // what enough voters have answered, or nil
	unconfirmed []*rpc.SnapshotResponse // answers from too few voters
	err         error                   // they did not agree, or their answer could not be recorded
}

// askVotersForSnapshot polls the voters. If the request is for the host's default snapshot, it also
// records whether there is one, for a later step that cannot reach them.
func (p *Part) askVotersForSnapshot(ctx context.Context, req *rpc.SnapshotRequest) snapshotPoll {
	agreed, unconfirmed, err := rpc.CallAgreeingVoters(ctx, rpc.MethodSnapshot, p.host.RPC(), p.host.Voters(), p.host.Trust().K, req)
	poll := snapshotPoll{agreed: agreed, unconfirmed: unconfirmed, err: err}
	if err == nil && req.Name == "" {
		poll.err = p.markDefaultSnapshot(requiresSnapshot(agreed))
	}
	return poll
}

func (p snapshotPoll) anyRequiresSnapshot() bool {
	if p.agreed != nil && requiresSnapshot(p.agreed) {
		return true
	}
	return slices.ContainsFunc(p.unconfirmed, requiresSnapshot)
}

// anyAnswered reports whether a failed poll reached a voter, even one that is too old for snapshots.
func (p snapshotPoll) anyAnswered() bool {
	return len(p.unconfirmed) > 0 || fleet.UnknownMethod.In(p.err)
}

// requiresSnapshot reports whether a voter's answer rules out the host's repositories: it selects a
// snapshot, or explains why the required one is not available.
func requiresSnapshot(resp *rpc.SnapshotResponse) bool {
	return resp.Problem != "" || len(resp.Sets) > 0
}

// markDefaultSnapshot creates or removes hasSnapshotFile.
func (p *Part) markDefaultSnapshot(exists bool) error {
	marker := filepath.Join(p.dir(), hasSnapshotFile)
	if !exists {
		return rmtree.All(marker)
	}
	return errors.Join(os.MkdirAll(p.dir(), 0o700), os.WriteFile(marker, nil, 0o600))
}

func snapshotOf(resp *rpc.SnapshotResponse) *Snapshot {
	if resp.Problem != "" {
		return &Snapshot{Problem: resp.Problem}
	}
	if len(resp.Sets) == 0 {
		return nil
	}

	s, err := snapshot.Parse(resp.Content)
	if err != nil {
		return &Snapshot{Problem: "cannot read the snapshot's definition; upgrade this agent: " + err.Error()}
	}
	used := patchspec.SnapshotUsed{Name: resp.Sets[0].Name, Created: s.Time(), Expires: s.Expires()}
	return &Snapshot{SnapshotUsed: used, Skip: s.Skip, Sets: resp.Sets}
}

// snapshotServer answers a worker's requests for indexes and files.
type snapshotServer struct {
	files     *filestore.Store
	sets      []rpc.StoredSet // the selected snapshot, then the others, which supply versions that it lacks
	temporary string          // the path to which each file is downloaded

	mu     sync.Mutex   // held for each request
	loaded []*loadedSet // the first len(loaded) of sets
}

// loadedSet is the manifest of one snapshot, arranged for lookups.
type loadedSet struct {
	from     *filestore.Fetcher
	index    map[string]fileset.File  // the repositories' index files
	packages map[string]bool          // by "name.arch version"
	entries  map[string]fileset.Entry // by the digest of their content
}

// find returns the first set that matches, or nil. It loads only as many sets as it has to test.
func (s *snapshotServer) find(ctx context.Context, match func(*loadedSet) bool) (*loadedSet, error) {
	for i := range s.sets {
		if i == len(s.loaded) {
			if err := s.loadNextSet(ctx); err != nil {
				return nil, err
			}
		}
		if match(s.loaded[i]) {
			return s.loaded[i], nil
		}
	}
	return nil, nil
}

// loadNextSet downloads one more manifest. It fails if the selected snapshot cannot be read. Any
// other unreadable snapshot counts as empty.
func (s *snapshotServer) loadNextSet(ctx context.Context) error {
	isSelected := len(s.loaded) == 0
	set := s.sets[len(s.loaded)]
	next := &loadedSet{
		from:     s.files.From(set.Stores, set.Former),
		index:    map[string]fileset.File{},
		packages: map[string]bool{},
		entries:  map[string]fileset.Entry{},
	}

	manifest, err := next.from.Manifest(ctx, set.Manifest)
	if err == nil {
		next.add(manifest.Files)
	} else if isSelected || ctx.Err() != nil {
		return err
	}
	s.loaded = append(s.loaded, next)
	return nil
}

func (l *loadedSet) add(entries []fileset.Entry) {
	for _, e := range entries {
		content := e.File
		if e.Plain != nil {
			content = *e.Plain
		}
		l.entries[content.SHA256] = e

		if key, ok := strings.CutPrefix(e.Name, exportspec.IndexPrefix); ok {
			l.index[key] = content
		} else if line, ok := strings.CutPrefix(e.Name, exportspec.PackagePrefix); ok {
			l.packages[line] = true
		}
	}
}

// serve answers a request for an index, or for the file with a digest.
func (s *snapshotServer) serve(ctx context.Context, _ patchwire.Peer, req pkgshare.Request, w io.Writer) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if req.Digest.IsZero() {
		return s.serveIndex(ctx, req.Package, w)
	}
	return s.serveFile(ctx, req.Digest.String(), w)
}

// serveIndex writes the index of the first snapshot that has pkg, or an empty index if none has it.
// Without pkg, it writes the index of the selected snapshot.
func (s *snapshotServer) serveIndex(ctx context.Context, pkg string, w io.Writer) error {
	l, err := s.find(ctx, func(l *loadedSet) bool { return pkg == "" || l.packages[pkg] })
	if err != nil {
		return err
	}
	if l == nil {
		return pkgshare.WriteIndex(w, nil)
	}
	return pkgshare.WriteIndex(w, l.index)
}

func (s *snapshotServer) serveFile(ctx context.Context, digest string, w io.Writer) error {
	l, err := s.find(ctx, func(l *loadedSet) bool { return l.entries[digest].Name != "" })
	if err != nil {
		return err
	}
	if l == nil {
		return fleet.Errorf(fleet.NotFound, "the snapshot does not have the file that the index lists")
	}

	// A store can fail halfway, so send nothing before the download is complete.
	e := l.entries[digest]
	if err := l.from.Download(ctx, e.File, s.temporary); err != nil {
		return err
	}
	f, err := os.Open(s.temporary)
	if err != nil {
		return err
	}
	return errors.Join(e.Unpack(w, f), f.Close(), os.Remove(s.temporary))
}

// snapshotPeer returns the name under which the worker treats a snapshot as its only peer. A peer
// has the form NAME=ID, and a snapshot has no node ID.
func snapshotPeer(s *Snapshot) patchwire.Peer { return patchwire.Peer("snapshot " + s.Name + "=") }

// Resolve wraps the package manager's Resolve. It also rejects a transaction that needs a package
// that no snapshot has, so that the problem appears in the plan and not during the download.
func (v *viaPeers) Resolve(ctx context.Context, req pkgmanager.InstallRequest) ([]patchspec.Step, error) {
	steps, err := v.Manager.Resolve(ctx, req)
	if err != nil {
		return nil, err
	}
	return steps, v.CheckCarried(ctx, steps, req.Downgrade)
}

// CheckCarried returns an AbsentError if a step needs a package that the snapshot lacks.
func (v *viaPeers) CheckCarried(ctx context.Context, steps []patchspec.Step, downgrade bool) error {
	if v.w.order.Snapshot == nil {
		return nil
	}

	for _, s := range steps {
		t := s.Target()
		isRemoval := s.To == ""
		if isRemoval || v.carried[t] {
			continue
		}
		if downgrade && pkgmanager.CachedFile(v.w.tools, t) != "" {
			continue // an undo can take the old version from the package manager's cache
		}

		index, err := v.index(ctx, v.peers[0], t.Line())
		if err != nil {
			return fmt.Errorf("cannot read %s: %w", v.peers[0], err)
		}
		if len(index.Files) == 0 {
			const remedy = "include this host or --add the package in the next bundle or snapshot, and check its warnings"
			return pkgmanager.AbsentError{Target: t, Err: fmt.Errorf("%s does not have %s; %s", v.peers[0], t.Line(), remedy)}
		}
		v.carried[t] = true
	}
	return nil
}

// failsOnlyForSnapshot reports whether an installation has carried out its plan without harm, and
// fails only because the snapshot cannot supply a repository or a patch. Other hosts would then
// fail in the same way, but would still get their other fixes.
func (w *worker) failsOnlyForSnapshot() bool {
	r := w.report
	installsFromSnapshot := r.Operation == patchspec.Install && len(w.order.Undo) == 0 && w.order.Snapshot != nil
	healthy := r.Error == "" && r.Drained == "" && len(r.Stopped) == 0
	if !installsFromSnapshot || !healthy || r.Plan == nil {
		return false
	}

	failed := r.Of(patchspec.Failed)
	for _, p := range failed {
		attempted := r.Plan.Changes(p.Name)
		if attempted || p.Damage != patchspec.Undamaged {
			return false
		}
	}

	// A repository that the snapshot lacks makes the host's state unknown, which fails some orders.
	failsAsUnknown := r.Unknown != "" && w.needsEvidence()
	return failsAsUnknown || len(failed) > 0
}
