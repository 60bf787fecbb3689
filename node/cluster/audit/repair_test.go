package audit

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// damageFile changes the lines of a segment's file.
func damageFile(t *testing.T, dir string, k uint64, damage func([]string) []string) {
	t.Helper()
	path, text, err := Open(dir).File(k)
	testcheck.NoError(t, err)
	if text = []byte(strings.Join(damage(slices.Collect(strings.Lines(string(text)))), "")); strings.HasSuffix(path, ".zst") {
		text = compress(text)
	}
	testcheck.NoError(t, os.WriteFile(path, text, 0o600))
}

func editFifth(l []string) []string    { return editLine(l, 4, "ada", "bob") }
func removeFifth(l []string) []string  { return slices.Delete(l, 4, 5) }
func rechainFifth(l []string) []string { return rechain(editFifth(l), 4) }

func headOf(lines [][]byte) state.Audit {
	return state.Audit{Seq: uint64(len(lines)), Hash: fleet.Sum(lines[len(lines)-1])}
}

func TestReadConfirmed(t *testing.T) {
	lines := hourlyLines(2100, "ada")
	for name, c := range map[string]struct {
		segment uint64
		damage  func([]string) []string
		missing int
	}{
		"none":           {1, slices.Clone[[]string], 0},
		"edit":           {0, editFifth, 5},
		"edit open":      {2, editFifth, 5},
		"edit last":      {1, func(l []string) []string { return editLine(l, 1023, "ada", "bob") }, 1024},
		"remove":         {1, removeFifth, 2},
		"recompute":      {0, rechainFifth, 1024},
		"recompute open": {2, rechainFifth, 52},
	} {
		dir, missing := t.TempDir(), len(lines)
		appendLines(t, Open(dir), lines, 1, len(lines))
		damageFile(t, dir, c.segment, c.damage)
		s := Open(dir)
		testcheck.NoError(t, s.ReadConfirmed(t.Context(), 1, 9999, headOf(lines), func(seq uint64, line []byte) error {
			if missing--; !bytes.Equal(line, lines[seq-1]) {
				t.Fatalf("%s: read %s", name, line)
			}
			return nil
		}))
		if missing != c.missing || (len(s.suspected) > 0) != (missing > 0) {
			t.Errorf("%s: %d lines are missing, want %d; %d checks requested", name, missing, c.missing, len(s.suspected))
		}
	}
}

func warnsOfDamage(k *Maintainer) bool {
	return slices.ContainsFunc(k.Warnings(), func(w fleet.Warning) bool { return w.Code == warning.AuditDamaged.Code })
}

func TestDamageIsRepairedAndReported(t *testing.T) {
	testcheck.Long(t)
	lines := hourlyLines(2100, "ada")
	for name, c := range map[string]struct {
		segment uint64
		damage  func([]string) []string
		want    string
	}{
		"edit":      {1, editFifth, "5: edited: Seq 1029 "},
		"edit open": {2, editFifth, "5: edited: Seq 2053 "},
		"remove":    {0, removeFifth, "5: removed: Seq 5 "},
		"recompute": {1, rechainFifth, "5: edited: the first change is at Seq 1029,"},
		"truncate": {
			0, func(l []string) []string { return append(l[:4], l[4][:20]) }, "5: truncated: Seq 5-1024 ",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, dir := newFakeHost(t, lines), t.TempDir()
				appendLines(t, Open(dir), lines, 1, len(lines))
				down := h.addPeer(lines)
				k, stop := h.startMaintainer(dir, century)
				time.Sleep(2 * firstCheck)
				damageFile(t, dir, c.segment, c.damage)
				down.Store(true)
				if name == "recompute" {
					time.Sleep(checkEvery)
				} else {
					checkStore(t, k.Store, headOf(lines), nil)
				}
				if time.Sleep(time.Second); !warnsOfDamage(k) {
					t.Error("no warning before the repair")
				}
				down.Store(false)
				time.Sleep(refetchInterval)
				wantFiles(t, dir, lines)
				stop()
				if n := len(slices.DeleteFunc(h.noted, func(n entry.Note) bool { return n.Action != fleet.ActionRepairAudit })); n != 1 {
					t.Errorf("%d lines record the repair", n)
				}

				k, _ = h.startMaintainer(dir, century)
				problems, _ := checkStore(t, k.Store, headOf(lines), nil)
				if wantProblems(t, problems, 0, c.want, "0: evidence"); !warnsOfDamage(k) {
					t.Fatal("no warning while the evidence exists")
				}
				testcheck.NoError(t, os.Remove(problems[0].File))
				if time.Sleep(2 * maintainEvery); warnsOfDamage(k) {
					t.Error("a warning without evidence")
				}
				problems, _ = checkStore(t, k.Store, headOf(lines), nil)
				wantProblems(t, problems, 0)
			})
		})
	}
}

func TestReplayKeepsEvidence(t *testing.T) {
	lines := hourlyLines(20, "ada")
	for want, damage := range map[string]func([]string) []string{
		"5: edited: Seq 5 ":  editFifth,
		"5: removed: Seq 5 ": removeFifth,
		"5: inserted":        func(l []string) []string { return slices.Insert(l, 4, "hello\n") },
		"crash: torn":        func(l []string) []string { return append(l[:4], l[4][:20]) },
		"crash: no tail":     func(l []string) []string { return l[:4] },
		"crash: zeros":       func(l []string) []string { l[4] = "\x00\x00"; return l },
	} {
		dir := t.TempDir()
		appendLines(t, Open(dir), lines, 1, 20)
		damageFile(t, dir, 0, damage)
		s := Open(dir)
		appendLines(t, s, lines, 1, 10)
		appendLines(t, s, lines, 11, 20)
		wantFiles(t, dir, lines)
		if problems, _ := checkStore(t, s, headOf(lines), nil); strings.HasPrefix(want, "crash") {
			wantProblems(t, problems, 0)
		} else {
			wantProblems(t, problems, 0, want, "0: evidence")
		}
	}
}

// Without a quorum, a restarted voter's state stays behind its files.
func TestFilesAheadOfTheStateAreNotDamaged(t *testing.T) {
	lines := hourlyLines(2100, "ada")
	for _, applied := range []int{500, 2090} {
		synctest.Test(t, func(t *testing.T) {
			h, dir := newFakeHost(t, lines[:applied]), t.TempDir()
			appendLines(t, Open(dir), lines, 1, len(lines))
			damageFile(t, dir, 2, func(l []string) []string { return append(l, `{"Seq":21`) })
			k, _ := h.startMaintainer(dir, century)
			if time.Sleep(time.Hour); len(k.Warnings()) > 0 {
				t.Errorf("with %d lines applied: %v", applied, k.Warnings())
			}
		})
	}
}

func TestEvidenceIsBounded(t *testing.T) {
	lines, dir := hourlyLines(5, "ada"), t.TempDir()
	appendLines(t, Open(dir), lines, 1, 5)
	for i := range maxEvidence + 2 {
		damageFile(t, dir, 0, func(l []string) []string { return editLine(l, 4, "ada", fmt.Sprint(i)) })
		appendLines(t, Open(dir), lines, 1, 5)
	}
	wantFiles(t, dir, lines)
	if evidence, _ := Open(dir).damage(); len(evidence) != maxEvidence {
		t.Errorf("%d copies", len(evidence))
	}
}
