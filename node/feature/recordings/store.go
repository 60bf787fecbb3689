package recordings

// A host sends the recording of a session as encrypted chunks, numbered from 0. Any voter accepts a
// chunk, appends it to its file for that session, and copies it to one other voter. So a voter may
// have only some of the chunks, and reading a recording merges the files of all voters (merge.go).

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessioncast"
	"fleet/node/spec/warning"
	"fleet/node/system/disk"
	"fleet/raftfsm/state"
)

// Host is the quorum member that a Store runs on.
type Host interface {
	ID() fleet.NodeID
	Name() string
	NameOf(id fleet.NodeID) string
	RootKeys() []fleet.PublicKey
	File(name string) string
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	QuorumRPC() *rpc.Client
	OtherVoters() []fleet.NodeID
	Disk() *disk.Budget
	Log(component string) *slog.Logger
	Now() time.Time
	Notes() *audit.Notes
}

// Store holds session recordings and summaries on a quorum member.
type Store struct {
	host  Host
	note  func(fleet.Activity)
	index index
	used  atomic.Int64 // bytes of all files; changes while mu is held

	mu   sync.Mutex                 // held while a file is written; guards last
	last map[fleet.CommandID]uint32 // next chunk number of each recently written session
}

// NewStore returns the Store for h.
func NewStore(h Host) *Store {
	return &Store{
		host:  h,
		note:  func(a fleet.Activity) { h.Notes().Add(a) },
		index: index{host: h},
		last:  map[fleet.CommandID]uint32{},
	}
}

// Run periodically deletes expired recordings and summaries, and indexes recordings that have
// no summary.
func (k *Store) Run(ctx context.Context) error {
	for {
		if err := errors.Join(k.sweep(), k.index.sweep()); err != nil {
			k.host.Log("recordings").Warn("failed to remove expired recordings", "err", err)
		}
		if err := k.backfill(ctx); err != nil && ctx.Err() == nil {
			k.host.Log("recordings").Warn("cannot index recordings", "err", err)
		}
		if !sleep.For(ctx, 6*time.Hour) {
			return nil
		}
	}
}

// Used returns the disk space that recordings use, in bytes.
func (k *Store) Used() int64 { return k.used.Load() }

// Warnings reports when recordings or summaries are close to their disk budget.
func (k *Store) Warnings() (ws []fleet.Warning) {
	if used, limit := k.IndexUsed(), k.index.limit(); used > limit/10*9 {
		ws = append(ws, warning.SummariesBudget.With(used>>20, limit>>20))
	}

	used := k.Used()
	room := k.host.Disk().Half(used)
	if used == 0 || used < room/10*9 {
		return ws
	}
	return append(ws, warning.RecordingsBudget.With(used>>20, room>>20))
}

const roomHint = "raise disk-budget (recordings can use up to half of it), or free disk space"

func (k *Store) dir() string { return k.host.File("recordings") }

func (k *Store) sweep() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	entries, err := os.ReadDir(k.dir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	// After any other error, ReadDir returns the entries that it could read, and those are still swept.
	var used int64
	for _, e := range entries {
		info, statErr := e.Info()
		if statErr != nil || !enrollment.Owns("recordings/"+e.Name()) {
			continue
		}
		if k.host.Now().Sub(info.ModTime()) > Retention {
			err = errors.Join(err, os.Remove(filepath.Join(k.dir(), e.Name())))
			continue
		}
		used += info.Size()
	}

	k.used.Store(used)
	clear(k.last) // rebuilt from the files on demand
	return err
}

// Answer registers the RPC handlers that store, replicate and read recordings.
func (k *Store) Answer(s *rpc.Server) {
	k.registerSummaryHandlers(s)
	rpc.MethodRecord.Handle(s, k.handleRecord)
	rpc.MethodCopyRecord.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.RecordRequest) (*rpc.Empty, error) {
		return &rpc.Empty{}, k.appendChunk(req)
	})
	rpc.MethodReadRecord.Handle(s, k.handleReadRecord)
}

// handleReadRecord sends this voter's chunks of a recording to the voter that merges them.
func (k *Store) handleReadRecord(_ context.Context, _ identity.Peer, head []byte, _ io.Reader, w io.Writer) error {
	var h rpc.RecordHead
	if err := wire.Unmarshal(head, &h); err != nil {
		return err
	}
	f, err := k.open(h.Command)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	_, err = io.Copy(w, f)
	return err
}

// handleRecord stores a chunk from a host, and answers whether the session may continue.
//
// A session ends when its operator loses permission, and the host learns of that from these answers.
// If it has no output to send, it polls with an empty chunk.
func (k *Store) handleRecord(ctx context.Context, peer identity.Peer, req *rpc.RecordRequest) (*rpc.RecordResponse, error) {
	if len(req.Sealed) == 0 {
		return k.answerPoll(ctx, peer.Node, req.Command)
	}

	// Only the session's own host may add to its recording.
	command, err := k.sessionOf(peer.Node, req.Command)
	if err != nil {
		return nil, err
	}

	// Store the chunk before checking access, so that a revoked session's last output is kept.
	if err := k.acceptChunk(ctx, command, req); err != nil {
		return nil, err
	}
	return SessionTerms(k.host.Store().Snapshot().View, command, k.host.Now().UnixNano())
}

// answerPoll answers whether a session on a host may continue.
func (k *Store) answerPoll(ctx context.Context, host fleet.NodeID, session fleet.CommandID) (*rpc.RecordResponse, error) {
	// A voter that is behind can still end a session for a reason that it knows of. So catchUpErr is
	// returned only if the session would otherwise continue.
	catchUpErr := k.catchUp(ctx)

	command, err := k.sessionOf(host, session)
	upToDate := catchUpErr == nil
	if upToDate && fleet.KindOf(err) == fleet.NotFound {
		return nil, errUnknownSession()
	}
	if err != nil {
		return nil, err
	}

	store := k.host.Store().Snapshot()
	terms, err := SessionTerms(store.View, command, k.host.Now().UnixNano())
	if !IsRevoked(err) && wasKilled(store, command) { // the host may have missed the Cancel
		return nil, fleet.Errorf(fleet.Denied, killNotice).Because(fleet.SessionKilled)
	}
	return terms, cmp.Or(err, catchUpErr)
}

// acceptChunk stores a chunk on this voter and on one other.
func (k *Store) acceptChunk(ctx context.Context, c *fleet.Command, req *rpc.RecordRequest) error {
	if err := k.appendChunk(req); err != nil {
		return err
	}
	if req.N == 0 { // hosts of earlier releases send no summary
		if err := k.addFromCommand(&fleet.SessionSummary{CommandId: c.ID, Recorded: fleet.RecordedYes}, c); err != nil {
			k.host.Log("recordings").Warn("cannot index a recording", "session", c.ID, "err", err)
		}
	}
	return replicate(ctx, k.host, rpc.MethodCopyRecord, req)
}

// catchUp waits until this voter knows of every committed revocation. If it fails, the host
// must ask another voter.
func (k *Store) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := k.host.Read(ctx); err != nil {
		return fleet.Errorf(fleet.Unavailable, "this voter may not know of a revocation: %v", err)
	}
	return nil
}

// copyHedgeDelay is how long to wait for a voter before trying another.
const copyHedgeDelay = 500 * time.Millisecond

// replicate stores a chunk or summary on one other voter. It does nothing in a single-voter fleet.
func replicate[Req any](ctx context.Context, h Host, method rpc.Op[Req, rpc.Empty], req *Req) error {
	others := h.OtherVoters()
	if len(others) == 0 {
		return nil
	}
	if _, err := rpc.CallAnyVoter(ctx, method, h.QuorumRPC(), others, copyHedgeDelay, req); err != nil {
		return fleet.Errorf(fleet.Unavailable, "cannot store the recording on a second voter: %w", err)
	}
	return nil
}

func (k *Store) path(id fleet.CommandID) (string, error) {
	id, err := fleet.ParseCommandID(string(id))
	return filepath.Join(k.dir(), string(id)), err
}

// appendChunk adds a chunk to a session's file, unless it is already stored.
func (k *Store) appendChunk(req *rpc.RecordRequest) error {
	path, err := k.path(req.Command)
	if err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	have, known := k.last[req.Command]
	if !known {
		if have, err = recoverChunkCount(path); err != nil {
			return err
		}
	}
	if req.N < have {
		return nil // duplicate
	}

	used := k.Used()
	fits := used+int64(len(req.Sealed)) <= k.host.Disk().Half(used)
	if !fits && !k.isCleanup(req.Command, path) {
		return fleet.Errorf(fleet.Unavailable, "%s has no disk space for recordings", k.host.Name()).WithHint(roomHint)
	}

	if err := k.writeChunk(path, req); err != nil {
		return err
	}
	k.last[req.Command] = req.N + 1
	k.used.Add(int64(len(req.Sealed)) + sessioncast.FrameHead)
	return nil
}

// cleanupLength is the size at which the recording of a cleanup session must fit the budget again.
const cleanupLength = 1 << 20

// isCleanup reports whether a session's recording, which is at path, may exceed the budget. If the
// only voter's disk is full, an operator needs a session on that voter to free it, and no other voter
// can store the recording. Such a session may therefore use the last of the free space.
func (k *Store) isCleanup(session fleet.CommandID, path string) bool {
	diskFull := k.host.Disk().Check() != nil
	if !diskFull || len(k.host.OtherVoters()) > 0 {
		return false
	}
	if _, err := k.sessionOf(k.host.ID(), session); err != nil {
		return false // it is on another host
	}

	info, err := os.Stat(path)
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	return info.Size() < cleanupLength
}

// writeChunk appends a chunk to the file at path. The caller holds mu.
func (k *Store) writeChunk(path string, req *rpc.RecordRequest) error {
	if err := os.MkdirAll(k.dir(), 0o700); err != nil {
		return fmt.Errorf("store the recording: %w", err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("store the recording: %w", err)
	}

	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("store the recording: %w", errors.Join(err, f.Close()))
	}
	if info.Size()+int64(len(req.Sealed)) > maxLength {
		return errors.Join(fleet.Errorf(fleet.TooLarge, "the recording is over %d MiB", maxLength>>20), f.Close())
	}

	if err := wire.WriteFrame(f, sessioncast.Frame(req.N, req.Sealed)); err != nil {
		truncateErr := f.Truncate(info.Size()) // a partial chunk would hide all later ones
		return fmt.Errorf("store the recording: %w", errors.Join(err, truncateErr, f.Close()))
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("store the recording: %w", err)
	}
	return nil
}

// recoverChunkCount returns the next chunk number for a file, and truncates a partial chunk left by a
// power failure.
func recoverChunkCount(path string) (uint32, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the recording: %w", err)
	}
	defer f.Close() //nolint:errcheck // a lost truncation is repeated

	var have uint32
	var whole int64 // the length of the complete chunks
	for {
		n, sealed, err := sessioncast.ReadFrame(f)
		if _, ioFailed := errors.AsType[*fs.PathError](err); ioFailed { // the rest may be intact
			return 0, fmt.Errorf("read the recording: %w", err)
		}
		if err != nil {
			return have, f.Truncate(whole) // usually a no-op
		}
		have = n + 1
		whole += sessioncast.FrameHead + int64(len(sealed))
	}
}

func (k *Store) open(id fleet.CommandID) (*os.File, error) {
	path, err := k.path(id)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fleet.Errorf(fleet.NotFound, "session %s has no recording", id)
	}
	return f, err
}
