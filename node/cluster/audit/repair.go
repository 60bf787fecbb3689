package audit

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

// suspect schedules a check of the files because segment k looks damaged, unless k is known to
// be beyond repair.
func (s *Store) suspect(k uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.unrepaired, k) {
		s.checkSoon()
	}
}

func (s *Store) checkSoon() {
	select {
	case s.suspected <- struct{}{}:
	default:
	}
}

// watch checks and repairs the files daily, and when a reader finds damage.
func (m *Maintainer) watch(ctx context.Context) {
	retry := firstCheck
	timer := time.NewTimer(firstCheck)
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-m.suspected:
		}

		if err := m.repairFiles(ctx); err != nil && ctx.Err() == nil {
			m.log.Warn("cannot check the audit trail", "err", err)
			timer.Reset(refetchInterval)
		} else if _, unrepaired := m.damage(); unrepaired > 0 {
			timer.Reset(retry)
			retry = min(2*retry, refetchInterval)
		} else {
			timer.Reset(checkEvery)
			retry = firstCheck
		}

		m.noteRepairs()
		sleep.For(ctx, checkPause)
	}
}

// repairFiles replaces the damaged files of which an intact copy exists. It ignores lines after
// the state's last one, because after a restart the files are ahead of the log's replay.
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
	allApplied := func() state.Audit { return state.Audit{Seq: math.MaxInt64} }
	options := checkOptions{head: m.host.Store().Audit(), current: allApplied, copies: m.copiesOf, repair: repair}
	if _, err := m.checkFiles(ctx, options); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.unrepaired = unrepaired
	return nil
}

// repair writes the original lines of a segment. Lines that were never written are left to
// Maintainer.fill.
func (s *Store) repair(k uint64, f checkedFile, problems []fleet.AuditProblem, original *segment) error {
	s.disk.Lock()
	defer s.disk.Unlock()

	path, text, err := s.readFile(k)
	if errors.Is(err, fs.ErrNotExist) || path != f.path || !bytes.HasPrefix(text, f.text) {
		return nil // deleted or replaced since the check
	}

	// A snapshot can skip lines, so a missing line is damage only if it was once written: the file
	// is compressed, and hence was complete, or the line came from the log.
	altered := slices.ContainsFunc(problems, func(p fleet.AuditProblem) bool { return !fleet.LinesRemoved.In(p.Message) })
	damaged := altered || s.file(k).compressed
	stored := parseSegment(k, f.text)
	logged := s.inMemory(k)

	lines, _ := s.load(k) // unreadable lines are replaced below
	for at, line := range original {
		if line == nil {
			continue
		}
		lines[at] = line
		if stored[at] == nil && logged[at] != nil {
			damaged = true
		}
	}
	if !damaged {
		return nil
	}

	s.stopAppending(k)
	return s.replace(k, lines, f.path, problems)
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
