package statewriter

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/raftfsm/entry"
)

// lastHistory caches the most recently read archive, because a command's invocations are
// listed in pages.
type lastHistory struct {
	mu     sync.Mutex // guards the fields below
	digest fleet.Digest
	rows   []fleet.Invocation
}

// History returns the invocations of an archived command. The slice is shared and must not be
// modified.
func (w *Writer) History(ctx context.Context, cmd *fleet.Command) ([]fleet.Invocation, error) {
	w.history.mu.Lock()
	digest, rows := w.history.digest, w.history.rows
	w.history.mu.Unlock()
	if digest == cmd.History.Digest {
		return rows, nil
	}

	b, err := w.cfg.Histories.Bytes(cmd.History.Digest, entry.MaxHistory)
	if err != nil { // missing, or corrupt and now deleted
		if err := w.FetchHistory(ctx, cmd); err != nil {
			return nil, err
		}
		b, err = w.cfg.Histories.Bytes(cmd.History.Digest, entry.MaxHistory)
		if err != nil {
			return nil, err
		}
	}
	rows, err = entry.ParseHistory(b, cmd)
	if err != nil {
		return nil, err
	}

	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	w.history.digest = cmd.History.Digest
	w.history.rows = rows
	return rows, nil
}

// ForgetHistory clears the cache of History.
func (w *Writer) ForgetHistory() {
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	w.history.digest = fleet.Digest{}
	w.history.rows = nil
}

// FetchHistory copies a command's archive from another quorum member.
func (w *Writer) FetchHistory(ctx context.Context, cmd *fleet.Command) error {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return err
	}
	var targets []rpc.Target
	for _, s := range servers {
		if s.ID != w.cfg.Self {
			targets = append(targets, rpc.QuorumHost(s.ID))
		}
	}

	failures := w.fetchAny(ctx, w.cfg.Histories, (*blob.Store).Create, targets, cmd.History.Digest)
	if w.cfg.Histories.Has(cmd.History.Digest) {
		return nil
	}

	err = cmp.Or(errors.Join(failures...), errors.New("no other voter"))
	return fleet.Errorf(fleet.Unavailable,
		"the per-host results of command %s are archived, and no reachable voter has the archive: %w", cmd.ID, err).
		WithHint("start the offline voters; fleet command ls shows how many hosts succeeded, and a backup from that time contains the details")
}

// WriteState writes a snapshot that includes every write acknowledged before the call, or the
// local state if stale is set. Archived invocations are inlined, so the snapshot is
// self-contained; an archive that no host has is referenced by its digest.
func (w *Writer) WriteState(ctx context.Context, stale bool, to io.Writer) error {
	if _, err := w.Read(ctx, stale); err != nil {
		return err
	}
	return w.cfg.FSM.WriteBackup(to, func(cmd *fleet.Command) []fleet.Invocation {
		rows, err := w.History(ctx, cmd)
		if err != nil {
			w.cfg.Logger.Warn("cannot include a command's archived results in the backup", "command", cmd.ID, "err", err)
		}
		return rows
	})
}
