package audit

// A voter repairs damaged files of the audit trail by itself. The damage may be tampering, which a
// repair must not hide. So the voter first saves a copy of the file and a list of its problems, and
// reports them until an administrator moves the copy away.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/protocol/auditformat"
)

const (
	evidenceDir  = "damaged"   // holds copies of files as they were before a repair
	reportSuffix = ".problems" // suffix of the report that lists the damage in a copy
	maxEvidence  = 16          // limit on copies; further damage is only recorded in the trail
)

// damageHiddenByOverwrite returns the damage in text, the content of segment k's file, that would go
// unnoticed if replacement overwrote it. logged has the lines that came from the Raft log. A torn
// write at the end does not count as damage.
//
// A line's sequence number determines its segment, and its position there. In an intact file, the
// positions increase, and each line equals the one at the same position in replacement.
func damageHiddenByOverwrite(k uint64, text []byte, replacement, logged *segment) []fleet.AuditProblem {
	var problems []fleet.AuditProblem
	lineNumber := 0
	nextPosition := 0
	for line := range bytes.Lines(text) {
		line, complete := bytes.CutSuffix(line, []byte("\n"))
		if !complete || bytes.IndexByte(line, 0) >= 0 { // zeros are blocks that were never written
			break
		}

		lineNumber++
		seq := auditformat.SeqOf(line)
		lineSegment, position := locate(seq)
		if lineSegment != k || position < nextPosition {
			problems = append(problems, fleet.AuditProblem{Line: lineNumber, Message: "inserted: this line does not belong here"})
			continue
		}

		// A voter that catches up from a Raft snapshot never sees some lines. So a gap in the file
		// is damage only if the voter received one of those lines from the log.
		gap := logged[nextPosition:position]
		firstLogged := slices.IndexFunc(gap, func(line []byte) bool { return line != nil })
		if firstLogged >= 0 {
			missing := fleet.AuditRange{First: FirstLine(k) + uint64(nextPosition+firstLogged), Last: seq - 1}
			message := fmt.Sprintf(fleet.ReasonLinesRemoved+"Seq %s is missing before this line", missing)
			problems = append(problems, fleet.AuditProblem{Line: lineNumber, Message: message, Removed: true})
		}

		if !bytes.Equal(line, replacement[position]) {
			message := fmt.Sprintf("edited: Seq %d does not match its hash", seq)
			problems = append(problems, fleet.AuditProblem{Line: lineNumber, Message: message})
		}
		nextPosition = position + 1
	}
	return problems
}

// keepEvidence copies a damaged file that is about to be replaced. The caller holds s.disk.
func (s *Store) keepEvidence(path string, problems []fleet.AuditProblem) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read from
	text, err := bounded.Excerpt(f, maxSegment)
	if err != nil {
		return err
	}

	dir := filepath.Join(s.dir, evidenceDir)
	if len(s.scanEvidence()) >= maxEvidence {
		return nil
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	report, err := json.Marshal(problems[:min(len(problems), auditformat.MaxProblems)])
	if err != nil {
		return err
	}
	kept := filepath.Join(dir, auditformat.MarkOf(fleet.Sum(text))+"-"+filepath.Base(path))
	reportErr := private.Replace(kept+reportSuffix, report, 0o600)
	copyErr := private.Replace(kept, text, 0o600)
	s.scanEvidence() // adds the new copy to s.evidence
	return cmp.Or(reportErr, copyErr)
}

// scanEvidence lists the copies, stores the list in s.evidence, and deletes the reports of copies
// that no longer exist. The caller holds s.disk.
func (s *Store) scanEvidence() (paths []string) {
	dir := filepath.Join(s.dir, evidenceDir)
	entries, _ := os.ReadDir(dir) // the directory rarely exists
	for _, e := range entries {
		path, isReport := strings.CutSuffix(filepath.Join(dir, e.Name()), reportSuffix)
		switch {
		case isReport:
			if !slices.Contains(paths, path) { // a copy sorts before its report
				_ = remove(path + reportSuffix) // the next scan tries again
			}
		case strings.HasSuffix(path, ".jsonl"), strings.HasSuffix(path, ".jsonl.zst"):
			paths = append(paths, path)
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.evidence = paths
	return paths
}

// damage returns the paths of the saved copies of damaged files, and the number of unrepaired
// segments.
func (s *Store) damage() (evidence []string, unrepaired int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.evidence, len(s.unrepaired)
}

// evidenceProblems returns the damage in a copy, and how to clear it.
func evidenceProblems(path string) (problems []fleet.AuditProblem) {
	text, _ := os.ReadFile(path + reportSuffix)
	_ = json.Unmarshal(text, &problems) // the copy is reported even without its report
	return append(problems, fleet.AuditProblem{
		Message: fmt.Sprintf("evidence: the voter replaced the damaged file and kept this copy; move it out of %s/ to clear the report", evidenceDir),
	})
}
