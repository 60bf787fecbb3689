package audit

// Every voter stores the same audit trail, as one file per segment of consecutive lines. The lines
// are chained by hash, so a voter can detect a damaged file, and verify the lines that other voters
// send in its place. This file schedules those checks, and rewrites the damaged files.

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const (
	firstCheck = time.Minute // delay after startup
	checkEvery = 24 * time.Hour
	checkPause = 10 * time.Second // limits the checks that readers cause
)

// scheduleDamageCheck schedules a check of the files because segment k looks damaged, unless k is known to
// be beyond repair.
func (s *Store) scheduleDamageCheck(k uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.unrepaired, k) {
		s.checkSoon()
	}
}

// checkSoon wakes up watch, without blocking.
func (s *Store) checkSoon() {
	select {
	case s.suspected <- struct{}{}:
	default:
	}
}

// watch checks and repairs the files daily, and when a reader finds damage.
func (m *Maintainer) watch(ctx context.Context) {
	backoff := sleep.Backoff{First: firstCheck, Max: refetchInterval}
	timer := time.NewTimer(firstCheck)
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-m.suspected:
		}

		err := m.repairFiles(ctx)
		_, unrepaired := m.damage()
		switch {
		case err != nil && ctx.Err() == nil:
			m.log.Warn("cannot check the audit trail", "err", err)
			timer.Reset(refetchInterval)
		case unrepaired > 0: // a voter with an intact copy may become reachable
			timer.Reset(backoff.Next())
		default:
			timer.Reset(checkEvery)
			backoff.Reset()
		}

		m.noteRepairs()
		sleep.For(ctx, checkPause)
	}
}

// repairFiles replaces the damaged files of which an intact copy exists, and lists the other
// damaged segments in m.unrepaired.
func (m *Maintainer) repairFiles(ctx context.Context) error {
	if err := m.Err(); err != nil {
		return err
	}

	var unrepaired []uint64
	repair := func(n uint64, f checkedFile, problems []fleet.AuditProblem, original *segment) {
		if original == nil {
			unrepaired = append(unrepaired, n)
		} else if err := m.repair(n, f, problems, original); err != nil {
			m.log.Error("cannot repair the audit trail", "file", f.path, "err", err)
			unrepaired = append(unrepaired, n)
		}
	}

	// After a restart, the files have lines that the log's replay has not reached yet. Claim that
	// every line is applied, so that the check skips those instead of reporting them.
	allApplied := func() state.Audit { return state.Audit{Seq: math.MaxInt64} }
	options := checkOptions{head: m.host.Store().Audit(), current: allApplied, copies: m.fetchSegmentCopies, repair: repair}
	if _, err := m.checkFiles(ctx, options); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.unrepaired = unrepaired
	return nil
}

// repair replaces f, the file of segment k in which a check found problems, with the verified lines
// in original. A file that only lacks lines that were never written is left to Maintainer.fill.
func (s *Store) repair(k uint64, f checkedFile, problems []fleet.AuditProblem, original *segment) error {
	s.disk.Lock()
	defer s.disk.Unlock()

	// Other read errors are ignored, because an unreadable file needs repair too.
	path, text, err := s.readFile(k)
	if errors.Is(err, fs.ErrNotExist) || path != f.path || !bytes.HasPrefix(text, f.text) {
		return nil // deleted or replaced since the check
	}

	if !s.isDamaged(k, f, problems, original) {
		return nil
	}

	// Start from the current lines, to keep any that were appended after the check.
	lines, _ := s.load(k) // unreadable lines are replaced below
	for at, line := range original {
		if line != nil {
			lines[at] = line
		}
	}

	s.stopAppending(k)
	return s.replace(k, lines, f.path, problems)
}

// isDamaged distinguishes a damaged file from an incomplete one. A voter that catches up from a
// Raft snapshot skips lines, so a missing line is damage only if it was once written.
func (s *Store) isDamaged(k uint64, f checkedFile, problems []fleet.AuditProblem, original *segment) bool {
	for _, p := range problems {
		if !p.Removed {
			return true
		}
	}
	if s.file(k).compressed {
		return true // only complete segments are compressed
	}

	// A line in memory came from the log, so it was not skipped.
	onDisk := parseSegment(k, f.text)
	inMemory := s.inMemory(k)
	for at, line := range original {
		if line != nil && inMemory[at] != nil && onDisk[at] == nil {
			return true
		}
	}
	return false
}

// noteRepairs records the replaced files in the trail.
func (m *Maintainer) noteRepairs() {
	m.mu.Lock()
	repaired := m.repaired
	m.repaired = nil
	m.mu.Unlock()

	for _, p := range repaired {
		m.log.Warn("replaced a damaged audit file", "file", p.File, "line", p.Line, "problem", p.Message)
		m.Notes.Add(fleet.Activity{
			Kind:    fleet.AuditEvent,
			Action:  fleet.ActionRepairAudit,
			Outcome: fleet.OutcomeSuccess,
			Target:  filepath.Base(p.File),
			Hosts:   raftfsm.AuditHosts(m.host.Store().View, m.host.ID()),
			Detail:  map[string]string{"Problem": p.Message},
		})
	}
}
