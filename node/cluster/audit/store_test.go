package audit

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/entry"
)

// After a crash, the log repeats lines in several steps, and the last line may be torn.
func TestReplayAfterACrash(t *testing.T) {
	lines := hourlyLines(2100, "ada")
	for _, torn := range []int64{0, 1, 30, 1000} {
		dir := t.TempDir()
		s := Open(dir)
		appendLines(t, s, lines, 1, 1200)
		testcheck.NoError(t, os.Truncate(s.path(1, false), s.file(1).size-torn))
		s = Open(dir)
		for first := 1001; first < len(lines); first += 50 {
			if appendLines(t, s, lines, first, first+49); first > 1150 {
				wantFiles(t, dir, lines[:first+49])
			}
		}
		if !s.file(1).compressed || s.file(2).compressed || s.unwritten != 0 || len(s.recent) != 1 {
			t.Errorf("files %v; %d unwritten bytes in %d segments", s.files, s.unwritten, len(s.recent))
		}
	}
}

func TestUnreadableFileIsNotReplaced(t *testing.T) {
	lines, dir := hourlyLines(11, "ada"), t.TempDir()
	s := Open(dir)
	testcheck.NoError(t, os.Symlink(dir, s.path(0, false))) // reading fails, but renaming would not
	if s.Append(11, lines[10]); s.Flush() == nil || s.Err() == nil {
		t.Error("the file was replaced with the lines in memory")
	}
}

func TestReadAndSeek(t *testing.T) {
	lines, s := hourlyLines(2500, "ada"), Open(t.TempDir())
	appendLines(t, s, lines, 1, 2400)
	for seq := 2401; seq <= 2500; seq++ {
		s.Append(uint64(seq), lines[seq-1]) // not written yet
	}
	for _, r := range [][2]uint64{{1, 2500}, {1024, 1025}, {2390, 9999}, {7, 7}} {
		next := r[0]
		testcheck.NoError(t, s.Read(t.Context(), r[0], r[1], func(seq uint64, line []byte) error {
			if seq != next || !bytes.Equal(line, lines[seq-1]) {
				t.Fatalf("got line %d, want %d: %s", seq, next, line)
			}
			next++
			return nil
		}))
		if next != min(r[1], 2500)+1 {
			t.Errorf("reading %v stopped before line %d", r, next)
		}
	}
	for hour, want := range map[time.Duration]uint64{-5: 1, 1023: 1, 1024: 1, 1025: 1025, 9999: 2049} {
		if got := s.Seek(firstHour.Add(hour * time.Hour)); got != want {
			t.Errorf("hour %d: line %d, want %d", hour, got, want)
		}
	}
}

func FuzzParseSegment(f *testing.F) {
	lines := hourlyLines(3, "ada")
	text := append(bytes.Join(lines, []byte("\n")), '\n')
	for _, seed := range [][]byte{text, text[:len(text)-9], compress(text), []byte("{\"Seq\":0,\n{\"Seq\":1025,\n{\"Seq\":99999999999999999999,\n")} {
		f.Add(seed)
	}
	want, _ := auditformat.PrevOf(hourlyLines(4, "ada")[3])
	f.Fuzz(func(t *testing.T, text []byte) {
		_, _ = readAll(bytes.NewReader(text), int64(len(text)), true)
		parsed := parseSegment(0, text)
		for at, line := range parsed {
			if auditformat.TimeOf(line); line != nil && (auditformat.SeqOf(line) != uint64(at+1) || len(line) > entry.MaxLine) {
				t.Fatalf("position %d has %q", at, line)
			}
		}
		if !bytes.Equal(parseSegment(0, parsed.text()).text(), parsed.text()) {
			t.Fatal("parsing again changes the text")
		}
		var own segment
		own.merge(parsed, 2, want, true)
		for at, line := range own {
			if line != nil && !bytes.Equal(line, lines[at]) {
				t.Fatalf("the forged line %q was taken", line)
			}
		}
	})
}

// A backup from before the audit trail is restored with this call.
func TestStartAtTheFirstLineNeedsNoDirectory(t *testing.T) {
	s := Open(filepath.Join(t.TempDir(), "audit"))
	if err := s.StartAt(1); err != nil || s.Start() != 1 {
		t.Errorf("starts at %d: %v", s.Start(), err)
	}
}
