package audit

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

var updateExport = flag.Bool("update-export", false, "rewrite testdata/export.jsonl")

var sampleStart = time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC)

// sampleTrail is a trail with one line a minute.
type sampleTrail struct {
	lines []string
	head  state.Audit
}

func newSampleTrail(n int) *sampleTrail {
	s := new(sampleTrail)
	for range n {
		s.add(fleet.Activity{Kind: fleet.AuditChange, Action: "SendCommand", Operator: "alice", Target: "café 🙂"})
	}
	return s
}

func (s *sampleTrail) add(a fleet.Activity) {
	at := sampleStart.Add(time.Duration(s.head.Seq) * time.Minute).Format(fleet.AuditTimeLayout)
	line := entry.EncodeLine(&fleet.AuditRecord{Seq: s.head.Seq + 1, Time: at, Activity: a, Index: 7, Prev: s.head.Hash.String()})
	s.lines, s.head = append(s.lines, string(line)+"\n"), state.Audit{Seq: s.head.Seq + 1, Hash: fleet.Sum(line)}
}

// store writes the files, and opens them as after a restart.
func (s *sampleTrail) store(t testing.TB) *Store {
	store := Open(t.TempDir())
	for i, line := range s.lines {
		store.Append(uint64(i+1), []byte(strings.TrimSuffix(line, "\n")))
	}
	testcheck.NoError(t, store.Flush())
	return Open(store.dir)
}

// sampleExport returns an export signed by the given number of three voters.
func sampleExport(t testing.TB, store *Store, head state.Audit, r fleet.AuditRange, signers int) []string {
	root := identity.KeyFromSeed([32]byte{9})
	gaps, err := store.Gaps(t.Context(), r)
	testcheck.NoError(t, err)
	p, err := store.Checkpoint(t.Context(), fleet.IDOf(root.Public()), head, r, gaps)
	testcheck.NoError(t, err)
	signed := auditformat.SignedCheckpoint{Checkpoint: p.Encode(), Signatures: map[fleet.NodeID][]byte{}, RootKey: root.Public().Text()}
	trust := identity.Trust{Fleet: p.FleetId, Version: 2, K: 2}
	for i := range 3 {
		key := identity.KeyFromSeed([32]byte{byte(i)})
		trust.Voters = append(trust.Voters, identity.TrustVoter{Node: fleet.NodeIDOf(key.Public()), Key: key.Public()})
		if i < signers {
			signed.Signatures[trust.Voters[i].Node] = key.Sign(identity.UseAudit, signed.Checkpoint)
		}
	}
	signed.Trust, err = identity.SignTrust(root, trust)
	testcheck.NoError(t, err)
	first, err := json.Marshal(signed)
	testcheck.NoError(t, err)
	lines := []string{string(first) + "\n"}
	testcheck.NoError(t, store.Read(t.Context(), r.First, r.Last, func(_ uint64, line []byte) error {
		lines = append(lines, string(line)+"\n")
		return nil
	}))
	return lines
}

func editLine(lines []string, i int, old, replacement string) []string {
	lines[i] = strings.Replace(lines[i], old, replacement, 1)
	return lines
}

// rechain recomputes the hashes after line i.
func rechain(lines []string, i int) []string {
	for i++; i < len(lines); i++ {
		prev, _ := auditformat.PrevOf([]byte(strings.TrimSpace(lines[i])))
		editLine(lines, i, prev.String(), fleet.Sum([]byte(strings.TrimSpace(lines[i-1]))).String())
	}
	return lines
}

func wantProblems(t *testing.T, got []fleet.AuditProblem, offset int, want ...string) {
	t.Helper()
	ok := len(got) == len(want)
	for i := 0; ok && i < len(got); i++ {
		ok = strings.HasPrefix(fmt.Sprintf("%d: %s", got[i].Line-offset, got[i].Message), want[i])
	}
	if !ok {
		t.Errorf("got %+v, want %q (offset %d)", got, want, offset)
	}
}

func verifyText(t testing.TB, text ...string) *auditformat.ExportReport {
	t.Helper()
	report, err := auditformat.VerifyExport(strings.NewReader(strings.Join(text, "")))
	testcheck.NoError(t, err)
	return report
}

// checkStore checks the files of a voter whose peers have the lines of copies.
func checkStore(t *testing.T, s *Store, head state.Audit, copies []string) ([]fleet.AuditProblem, fleet.Digest) {
	t.Helper()
	resp, err := s.CheckFiles(t.Context(), head.Seq, func() state.Audit { return head }, func(_ context.Context, _ uint64, enough func([]byte) bool) {
		enough([]byte(strings.Join(copies, "")))
	})
	testcheck.NoError(t, err)
	return resp.Problems, resp.Hash
}

func TestVerifyNamesTheDamagedLine(t *testing.T) {
	trail := newSampleTrail(20)
	export := sampleExport(t, trail.store(t), trail.head, fleet.AuditRange{First: 1, Last: 20}, 2)
	edit := func(i int, old, replacement string) func([]string) []string {
		return func(l []string) []string { return editLine(l, i, old, replacement) }
	}
	for _, c := range []struct {
		name   string
		damage func([]string) []string
		want   []string
	}{
		{"none", func(l []string) []string { return l }, nil},
		{"edit", edit(4, "alice", "bob"), []string{"5: edited: Seq 5 "}},
		{"edit first", edit(0, "alice", "bob"), []string{"1: edited: Seq 1 "}},
		{"edit last", edit(19, "alice", "bob"), []string{"20: edited: Seq 20 "}},
		{"edit two", func(l []string) []string { return editLine(editLine(l, 4, "alice", "bob"), 5, "alice", "bob") }, []string{"5: edited", "6: edited"}},
		{"edit Prev", func(l []string) []string { return editLine(l, 4, l[4][len(l[4])-11:], "00000000\"}\n") }, []string{"5: edited: Seq 5 "}},
		{"raise Seq", edit(4, `:5,`, `:15,`), []string{"5: edited: this should be Seq 5"}},
		{"lower Seq", edit(4, `:5,`, `:2,`), []string{"5: edited: this should be Seq 5"}},
		{"overwrite", func(l []string) []string { l[4] = "x\n"; return l }, []string{"5: edited: this should be Seq 5"}},
		{"remove", func(l []string) []string { return slices.Delete(l, 4, 7) }, []string{"5: removed: Seq 5-7 "}},
		{"remove first", func(l []string) []string { return l[1:] }, []string{"1: removed: Seq 1 "}},
		{"remove last", func(l []string) []string { return l[:19] }, []string{"20: removed: Seq 20 is missing at the end"}},
		{"remove all", func([]string) []string { return nil }, []string{"1: removed: Seq 1-20 "}},
		{"remove and rechain", func(l []string) []string { return rechain(slices.Delete(l, 4, 5), 3) }, []string{"5: edited: the first change is at Seq 6", "5: removed: Seq 5 "}},
		{"truncate", func(l []string) []string { l[4] = l[4][:50] + "\n"; return l }, []string{"5: truncated: Seq 5 "}},
		{"cut off", func(l []string) []string { return append(l[:9], l[9][:4]) }, []string{"10: truncated: Seq 10-20 "}},
		{"insert text", func(l []string) []string { return slices.Insert(l, 4, "hello\n") }, []string{"5: inserted"}},
		{"insert a copy", func(l []string) []string { return slices.Insert(l, 9, l[2]) }, []string{"10: inserted: Seq 3 "}},
		{"insert before", func(l []string) []string { return editLine(slices.Insert(l, 4, l[4]), 4, "alice", "bob") }, []string{"5: inserted: Seq 5 "}},
		{"insert after", func(l []string) []string { return editLine(slices.Insert(l, 4, l[4]), 5, "alice", "bob") }, []string{"6: inserted: Seq 5 "}},
		{"append", func([]string) []string { return newSampleTrail(21).lines }, []string{"21: inserted: Seq 21 "}},
		{"swap", func(l []string) []string { l[4], l[5] = l[5], l[4]; return l }, []string{"6: reordered: Seq 5 "}},
		{"move", func(l []string) []string { return slices.Concat(l[:2], l[15:16], l[2:15], l[16:]) }, []string{"3: reordered: Seq 16 "}},
		{"rechain", func(l []string) []string { return rechain(editLine(l, 4, "alice", "bob"), 4) }, []string{"5: edited: the first change is at Seq 5, and the chain was recomputed up to Seq 20"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			text := strings.Join(c.damage(slices.Clone(trail.lines)), "")
			wantProblems(t, verifyText(t, export[0], text).Problems, 1, c.want...)

			store := Open(t.TempDir())
			testcheck.NoError(t, os.WriteFile(store.path(0, false), []byte(text), 0o600))
			problems, hash := checkStore(t, store, trail.head, trail.lines)
			wantProblems(t, problems, 0, c.want...)
			if hash != trail.head.Hash || slices.ContainsFunc(problems, func(p fleet.AuditProblem) bool { return !p.Repairable || p.File != store.path(0, false) }) {
				t.Errorf("hash %s, problems %+v", hash, problems)
			}
			if alone, _ := checkStore(t, store, trail.head, nil); (len(alone) == 0) != (len(c.want) == 0) || len(alone) > 0 && alone[0].Repairable {
				t.Errorf("without other voters: %+v", alone)
			}
		})
	}
}

func TestCheckFilesAcrossSegments(t *testing.T) {
	trail := newSampleTrail(3*auditformat.SegmentLines + 10)
	check := func(damage func(s *Store) error, want ...string) {
		t.Helper()
		s := trail.store(t)
		testcheck.NoError(t, damage(s))
		problems, _ := checkStore(t, s, trail.head, trail.lines)
		for i, p := range problems {
			problems[i].Message = filepath.Base(p.File) + " " + p.Message
		}
		wantProblems(t, problems, 0, want...)
	}
	check(func(*Store) error { return nil })
	check(func(s *Store) error { return s.StartAt(FirstLine(2)) })
	check(func(s *Store) error { return os.Remove(s.path(0, true)) }, "0: 000000000001.jsonl missing: the file with Seq 1-1024")
	check(func(s *Store) error { return os.RemoveAll(s.dir) }, "0: 000000000001.jsonl missing: this file and later ones, with Seq 1-3082")
	check(func(s *Store) error { return os.Truncate(s.path(1, true), 20) }, "1: 000000001025.jsonl.zst removed", "0: 000000001025.jsonl.zst unreadable")
	check(func(s *Store) error { return os.WriteFile(s.path(9, false), []byte(trail.lines[0]), 0o600) }, "1: 000000009217.jsonl inserted")
	check(func(s *Store) error {
		forged := &sampleTrail{lines: rechain(editLine(slices.Clone(trail.lines), 2100, "alice", "bob"), 2100)}
		s.dir = forged.store(t).dir
		return nil
	}, "1: 000000003073.jsonl edited: the first change is at Seq 3073", "53: 000000002049.jsonl.zst edited: the first change is at Seq 2101,")

	grown := newSampleTrail(4*auditformat.SegmentLines + 1)
	s := trail.store(t)
	check(func(store *Store) error { // lines arrive during the check, before the state has them
		store.dir = s.dir
		store.scan()
		for i := len(trail.lines); i < len(trail.lines)+5; i++ {
			store.Append(uint64(i+1), []byte(strings.TrimSpace(grown.lines[i])))
		}
		return nil
	})
}

func TestExportCheckpoint(t *testing.T) {
	trail := newSampleTrail(3*auditformat.SegmentLines + 10)
	store, all := trail.store(t), fleet.AuditRange{First: 1, Last: trail.head.Seq}
	export := sampleExport(t, store, trail.head, all, 2)
	wantProblems(t, verifyText(t, export[1:]...).Problems, 0, "1: no checkpoint: the first line was removed")
	wantProblems(t, verifyText(t).Problems, 0, "1: no checkpoint: the file is empty")
	wantProblems(t, verifyText(t, export[0][:100]).Problems, 0, "1: the checkpoint is truncated")
	wantProblems(t, verifyText(t, sampleExport(t, store, trail.head, all, 1)...).Problems, 0, "1: the checkpoint was edited: 1 of its 1 signatures are valid, and it needs 2")
	wantProblems(t, verifyText(t, editLine(slices.Clone(export), 0, `"First":1`, `"First":2`)...).Problems, 0, "1: the checkpoint was edited")
	wantProblems(t, verifyText(t, editLine(slices.Clone(export), 0, `"Format":1`, `"Format":2`)...).Problems, 0, "1: the checkpoint has format 2")
	wantProblems(t, verifyText(t, rechain(editLine(slices.Clone(export), 1001, "alice", "bob"), 1001)...).Problems, 1, "1000: edited: the first change is at Seq 1000-1001,")
	wantProblems(t, verifyText(t, editLine(slices.Clone(export), 1000, "alice", "bob")...).Problems, 1, "1000: edited: Seq 1000 ")
	wantProblems(t, verifyText(t, editLine(slices.Clone(export), 9, "alice", strings.Repeat("x", 3*auditformat.MaxExportLine))...).Problems, 1, "9: edited")
	reversed := slices.Clone(export)
	slices.Reverse(reversed[1:])
	wantProblems(t, verifyText(t, reversed...).Problems, 1, "2: damaged throughout")

	// A voter with more lines signs the same gap; one with fewer lines refuses.
	lacking := trail.store(t)
	testcheck.NoError(t, os.Remove(lacking.path(1, true)))
	gapped := sampleExport(t, lacking, trail.head, all, 2)
	report := verifyText(t, gapped...)
	if len(report.Problems) != 0 || fmt.Sprint(report.Gaps) != "[1025-2048]" {
		t.Errorf("with a gap: %+v", report)
	}
	if p, err := store.Checkpoint(t.Context(), report.FleetId, trail.head, all, report.Gaps); err != nil || !strings.Contains(gapped[0], string(p.Encode())) {
		t.Errorf("the voters derive different checkpoints: %v", err)
	}
	if _, err := lacking.Checkpoint(t.Context(), report.FleetId, trail.head, all, nil); err == nil {
		t.Error("a voter signed lines that it lacks")
	}
	wantProblems(t, verifyText(t, slices.Concat(gapped[:1], export[1:])...).Problems, 1, "1025: inserted: Seq 1025-2048 ")
	wantProblems(t, verifyText(t, editLine(gapped, 1024, "alice", "bob")...).Problems, 1, "1024: edited")

	forged := &sampleTrail{lines: rechain(editLine(slices.Clone(trail.lines), 4, "alice", "bob"), 4)}
	if _, err := forged.store(t).Checkpoint(t.Context(), report.FleetId, trail.head, fleet.AuditRange{First: 1, Last: 9}, nil); fleet.KindOf(err) != fleet.Conflict {
		t.Errorf("a voter signed a recomputed chain: %v", err)
	}
}

func smallExport(t testing.TB) string {
	trail := newSampleTrail(5)
	return strings.Join(sampleExport(t, trail.store(t), trail.head, fleet.AuditRange{First: 2, Last: 4}, 2), "")
}

// savedExports are the ways in which people save an export.
func savedExports(text string) map[string][]byte {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	var little, big []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + crlf)) {
		little, big = binary.LittleEndian.AppendUint16(little, unit), binary.BigEndian.AppendUint16(big, unit)
	}
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	z.Write(little)
	z.Close()
	return map[string][]byte{
		"plain": []byte(text), "CRLF": []byte(crlf), "BOM": []byte("\ufeff" + text), "UTF-16LE": little, "UTF-16BE": big, "gzip": zipped.Bytes(),
		"no final line feed": []byte(strings.TrimSpace(text)), "blank lines": []byte(strings.ReplaceAll(text, "\n", "\n\n")),
	}
}

func TestExportAsSaved(t *testing.T) {
	const golden = "testdata/export.jsonl"
	text := smallExport(t)
	if *updateExport {
		testcheck.NoError(t, os.WriteFile(golden, []byte(text), 0o644))
	}
	if want, err := os.ReadFile(golden); err != nil || string(want) != text {
		t.Errorf("the format differs from %s (%v):\n%s", golden, err, text)
	}
	saved := savedExports(text)
	for name, b := range saved {
		if r := verifyText(t, string(b)); len(r.Problems) != 0 || r.Lines != 3 || len(r.Signers) != 2 || r.From != "2026-11-01T00:01:00.000Z" {
			t.Errorf("%s: %+v", name, r)
		}
	}
	if _, err := auditformat.VerifyExport(bytes.NewReader(saved["gzip"][:300])); err == nil || !strings.Contains(err.Error(), "damaged gzip file") {
		t.Errorf("half a gzip file: %v", err)
	}
	wantProblems(t, verifyText(t, string(compress([]byte(text)))).Problems, 0, "1: no checkpoint: this is not an audit export")
}

func FuzzVerifyExport(f *testing.F) {
	text := smallExport(f)
	first, lines, _ := strings.Cut(text, "\n")
	for _, b := range savedExports(text) {
		f.Add(b)
	}
	f.Add([]byte(lines))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := auditformat.VerifyExport(bytes.NewReader(b)); err == nil && len(r.Problems) == 0 && r.Lines != 3 {
			t.Errorf("accepted: %+v", r)
		}
		var got string
		for line := range strings.Lines(string(b)) {
			if line = strings.TrimRight(line, "\r\n"); line != "" {
				got += line + "\n"
			}
		}
		if r := verifyText(t, first, "\n", string(b)); (len(r.Problems) == 0) != (got == lines) {
			t.Errorf("problems: %+v", r.Problems)
		}
	})
}
