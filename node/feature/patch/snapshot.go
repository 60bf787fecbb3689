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
	"os"
	"path/filepath"
	"slices"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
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
		anyAnswered := len(outcome.unconfirmed) > 0
		if !needsSnapshot && (anyAnswered || attempt > 1) {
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

// snapshotPeer returns the name under which the worker treats a snapshot as its only peer. A peer
// has the form NAME=ID, and a snapshot has no node ID.
func snapshotPeer(s *Snapshot) patchwire.Peer { return patchwire.Peer("snapshot " + s.Name + "=") }
