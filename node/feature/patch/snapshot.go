package patch

// A snapshot takes the place of a peer (via.go): the agent answers the worker's requests from
// stored files, and the worker verifies them as it does a peer's.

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

	selects := func(r *rpc.SnapshotResponse) bool { return r.Problem != "" || len(r.Sets) > 0 }
	_, err := os.Stat(filepath.Join(p.dir(), hasSnapshotFile))
	hadDefault := err == nil
	expected := name != "" || hadDefault

	req := &rpc.SnapshotRequest{Command: command, Name: name}
	for attempt := 1; ; attempt++ {
		resp, others, err := rpc.CallAgreeingVoters(ctx, rpc.MethodSnapshot, p.host.RPC(), p.host.Voters(), p.host.Trust().K, req)
		if err == nil && name == "" {
			err = p.markDefaultSnapshot(selects(resp))
		}
		if err == nil {
			return snapshotOf(resp)
		}

		// Even without agreement, one answer that names a snapshot rules out the repositories.
		agreed := resp != nil && selects(resp)
		if agreed || slices.ContainsFunc(others, selects) {
			expected = true
		}
		askedEnough := attempt > 1 || len(others) > 0 || fleet.UnknownMethod.In(err)
		if !expected && askedEnough {
			return nil
		}

		if attempt == voterAttempts || !sleep.For(ctx, voterRetry) {
			return &Snapshot{Problem: "cannot ask the voters which snapshot to use: " + err.Error()}
		}
	}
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

// snapshotServer answers a worker from the first of sets. The others supply earlier versions.
type snapshotServer struct {
	files     *filestore.Store
	sets      []rpc.StoredSet
	temporary string

	mu     sync.Mutex // held for each request
	loaded []*loadedSet
}

type loadedSet struct {
	from     *filestore.Fetcher
	index    map[string]fileset.File
	packages map[string]bool
	entries  map[string]fileset.Entry // by the digest of their content
}

// find returns the first set that matches, or nil. The first set must be readable. Any other
// counts as empty if it is not.
func (s *snapshotServer) find(ctx context.Context, match func(*loadedSet) bool) (*loadedSet, error) {
	for i, set := range s.sets {
		if i == len(s.loaded) { // manifests are loaded on first use
			l := &loadedSet{
				from:     s.files.From(set.Stores, set.Former),
				index:    map[string]fileset.File{},
				packages: map[string]bool{},
				entries:  map[string]fileset.Entry{},
			}
			m, err := l.from.Manifest(ctx, set.Manifest)
			if err == nil {
				l.add(m.Files)
			} else if i == 0 || ctx.Err() != nil {
				return nil, err
			}
			s.loaded = append(s.loaded, l)
		}
		if match(s.loaded[i]) {
			return s.loaded[i], nil
		}
	}
	return nil, nil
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

	wantsIndex := req.Digest.IsZero()
	digest := req.Digest.String()
	l, err := s.find(ctx, func(l *loadedSet) bool {
		if wantsIndex {
			return req.Package == "" || l.packages[req.Package]
		}
		return l.entries[digest].Name != ""
	})
	switch {
	case err != nil:
		return err
	case wantsIndex && l == nil:
		return pkgshare.WriteIndex(w, nil)
	case wantsIndex:
		return pkgshare.WriteIndex(w, l.index)
	case l == nil:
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

// snapshotPeer stands for the snapshot among peers.
func snapshotPeer(s *Snapshot) patchwire.Peer { return patchwire.Peer("snapshot " + s.Name + "=") }

// Resolve also rejects a transaction that needs a package that no snapshot has, so that the
// plan shows it.
func (v *viaPeers) Resolve(ctx context.Context, req pkgmanager.InstallRequest) ([]patchspec.Step, error) {
	steps, err := v.Manager.Resolve(ctx, req)
	if err != nil {
		return nil, err
	}
	return steps, v.CheckCarried(ctx, steps, req.Downgrade)
}

// CheckCarried returns an AbsentError if a step needs a package that the snapshot lacks.
func (v *viaPeers) CheckCarried(ctx context.Context, steps []patchspec.Step, downgrade bool) error {
	if v.w.o.Snapshot == nil {
		return nil
	}

	for _, s := range steps {
		t := s.Target()
		if s.To == "" || v.carried[t] {
			continue
		}
		if downgrade && pkgmanager.CachedFile(v.w.tools, t) != "" {
			continue
		}

		index, err := v.index(ctx, v.peers[0], t.Line())
		if err != nil {
			return fmt.Errorf("via %s: %w", v.peers[0], err)
		}
		if len(index.Files) == 0 {
			const remedy = "include this host or --add the package in the next bundle or snapshot"
			return pkgmanager.AbsentError{Target: t, Err: fmt.Errorf("%s does not have %s; %s", v.peers[0], t.Line(), remedy)}
		}
		v.carried[t] = true
	}
	return nil
}
