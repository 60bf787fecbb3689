package recordings

// A host sends the recording of a session as encrypted chunks, numbered from 0. Any voter accepts a
// chunk, appends it to its file for that session, and copies it to one other voter. So a voter may
// have only some of the chunks, and reading a recording merges the files of all voters (merge.go).

import (
	"context"
	"errors"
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
	"fleet/node/lib/quota"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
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
	Stamp() time.Time // fleet time, by which access ends
	Notes() *audit.Notes
}

// Store holds session recordings and summaries on a quorum member.
type Store struct {
	host  Host
	note  func(fleet.Activity)
	index index
	used  atomic.Int64 // bytes of all files; changes while mu is held

	groupUses *quota.Limiter[fleet.NodeID]

	commands        *quota.Limiter[fleet.NodeID]
	commandProgress commandProgress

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

		groupUses: quota.New[fleet.NodeID](groupUseRate, maxReportingHosts),
		commands:  quota.New[fleet.NodeID](commandRate, maxReportingHosts),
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
