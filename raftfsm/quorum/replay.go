package quorum

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Raft does not persist the commit index, so a restarted voter has only the state of its last
// snapshot until a leader contacts it. A compromised leader could use that window to replace
// entries that the voter had already applied. The disk probe therefore records the last
// applied entry, and the voter replays its log up to it before accepting Raft RPCs.
//
// Raft does not know about the replay. Once a leader confirms those entries, Raft applies them again,
// and Apply must skip them. Until then, staging.replayedThrough holds the index of the last one.

// position identifies a log entry, and with it all entries before it.
type position struct{ index, term uint64 }

// errReplayed postpones snapshots while the replayed state is ahead of Raft's applied index,
// because Raft would store them under that lower index.
var errReplayed = errors.New("snapshot postponed: the leader has not yet confirmed the entries replayed at startup")

// recordedPosition returns the log position that diskProbe saved in the probe file. It returns
// zero if the file is unreadable or from an older release.
func recordedPosition(dir string) (p position) {
	text, err := os.ReadFile(filepath.Join(dir, probeFile))
	if err != nil {
		return position{}
	}

	// The file has the time of the probe on one line, and "INDEX TERM" on the next.
	var written int64
	if _, err := fmt.Sscanf(string(text), "%d\n%d %d", &written, &p.index, &p.term); err != nil {
		return position{}
	}
	return p
}

// replay applies the entries from index first through the recorded position, if the log
// contains that position.
func (s *staging) replay(logs raft.LogStore, first uint64) {
	defer close(s.replayed)

	target := s.applied.Load()
	if target.index < first {
		return // the snapshot already covers it
	}

	// An entry with the same index but another term is not the one that was applied.
	var last raft.Log
	if err := logs.GetLog(target.index, &last); err != nil || last.Term != target.term {
		return
	}

	for i := first; i <= target.index; i++ {
		l := new(raft.Log)
		if logs.GetLog(i, l) != nil {
			return // Raft reports the error when it reads this entry
		}
		if l.Type == raft.LogCommand {
			s.fsm.Apply(l)
			s.replayedThrough = i
		}
	}
}

// Apply applies an entry unless replay already did, and records its position for the disk probe.
func (s *staging) Apply(l *raft.Log) any {
	<-s.replayed

	if l.Index < s.replayedThrough {
		return nil // recording this entry would move the position backward
	}

	// Raft has caught up with the replay, if there was one.
	isLastReplayed := l.Index == s.replayedThrough
	s.replayedThrough = 0
	s.applied.Store(&position{index: l.Index, term: l.Term})
	if isLastReplayed {
		return nil
	}
	return s.fsm.Apply(l)
}
