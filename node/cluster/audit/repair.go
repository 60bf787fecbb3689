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
func (k *Maintainer) watch(ctx context.Context) {
	timer, retry := time.NewTimer(firstCheck), firstCheck
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-k.suspected:
		}
		if err := k.repairFiles(ctx); err != nil && ctx.Err() == nil {
			k.log.Warn("cannot check the audit trail", "err", err)
			timer.Reset(refetchInterval)
		} else if _, unrepaired := k.damage(); unrepaired > 0 {
			timer.Reset(retry)
			retry = min(2*retry, refetchInterval)
		} else {
			timer.Reset(checkEvery)
			retry = firstCheck
		}
		k.noteRepairs()
		sleep.For(ctx, checkPause)
	}
}

// repairFiles replaces the damaged files of which an intact copy exists. It ignores lines after
// the state's last one, because after a restart the files are ahead of the log's replay.
func (k *Maintainer) repairFiles(ctx context.Context) error {
	if err := k.Err(); err != nil {
		return err
	}
	var unrepaired []uint64
	_, err := k.checkFiles(ctx, 0, k.host.Store().Audit(), func() state.Audit { return state.Audit{Seq: math.MaxInt64} }, k.copiesOf,
		func(n uint64, f checkedFile, problems []fleet.AuditProblem, original *segment) {
			if original == nil {
				unrepaired = append(unrepaired, n)
			} else if err := k.repair(n, f, problems, original); err != nil {
				k.log.Error("cannot repair the audit trail", "file", f.path, "err", err)
				unrepaired = append(unrepaired, n)
			}
		})
	if err == nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.unrepaired = unrepaired
	}
	return err
}

// repair writes the original lines of a segment. Lines that were never written are left to
// Maintainer.fill.
func (s *Store) repair(k uint64, f checkedFile, problems []fleet.AuditProblem, original *segment) error {
	s.disk.Lock()
	defer s.disk.Unlock()
	if path, text, err := s.readFile(k); errors.Is(err, fs.ErrNotExist) || path != f.path || !bytes.HasPrefix(text, f.text) {
		return nil // deleted or replaced since the check
	}
	stored, logged := parseSegment(k, f.text), s.inMemory(k)
	damaged := s.file(k).compressed || slices.ContainsFunc(problems, func(p fleet.AuditProblem) bool { return !fleet.LinesRemoved.In(p.Message) })
	lines, _ := s.load(k) // unreadable lines are replaced below
	for at, line := range original {
		if line != nil {
			lines[at], damaged = line, damaged || stored[at] == nil && logged[at] != nil
		}
	}
	if !damaged {
		return nil
	}
	s.stopAppending(k)
	return s.replace(k, lines, f.path, problems)
}

// noteRepairs records the replaced files in the trail.
func (k *Maintainer) noteRepairs() {
	k.mu.Lock()
	repaired := k.repaired
	k.repaired = nil
	k.mu.Unlock()
	for _, p := range repaired {
		k.log.Warn("replaced a damaged audit file", "file", p.File, "line", p.Line, "problem", p.Message)
		k.Notes.Add(fleet.Activity{
			Kind: fleet.AuditEvent, Action: fleet.ActionRepairAudit, Outcome: fleet.OutcomeSuccess, Target: filepath.Base(p.File),
			Hosts: raftfsm.AuditHosts(k.host.Store().View, k.host.ID()), Detail: map[string]string{"Problem": p.Message},
		})
	}
}
