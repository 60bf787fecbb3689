package transcript

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"fleet/node/lib/testcheck"
	"fleet/node/operator"
	"fleet/node/operator/playback"
	"fleet/node/protocol/sessioncast"
)

// hostileRecording produces events without storing them, and measures the heap while it is read.
type hostileRecording struct {
	events int
	event  func(i int) string

	next     int
	unread   string
	mostHeap uint64
}

func (r *hostileRecording) Read(b []byte) (int, error) {
	if r.unread == "" {
		if r.next == r.events {
			return 0, io.EOF
		}
		if r.next%(r.events/4) == 0 || r.next == r.events-1 {
			r.mostHeap = max(r.mostHeap, liveHeap())
		}
		r.unread = r.event(r.next)
		r.next++
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func liveHeap() uint64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}

// A user or host tries to exhaust the auditor's memory or time, in the largest terminal, and then
// runs a command. The command is in the transcript all the same.
func TestHostileRecordings(t *testing.T) {
	repeat := func(code, output string, n int) func(int) string {
		line := event(0, code, strings.Repeat(output, n))
		return func(int) string { return line }
	}

	for _, c := range []struct {
		name     string
		events   int
		event    func(i int) string
		emulated bool // to the end
	}{
		{"an endless line", 16, repeat("o", "x", 64<<10), true},
		{"an endless line without a terminal", 128, repeat("stdout.1", "x", 64<<10), true},
		{"an endless sequence", 16, repeat("o", "\x1b[1;", 16<<10), true},
		{"endless combining marks", 16, repeat("o", "\u0301", 16<<10), true},
		{"huge repeat counts", 16, repeat("o", "x\x1b[99999b", 4<<10), false},
		{"huge scroll counts", 16, repeat("o", "x\x1b[99999L\x1b[99999S", 4<<10), false},
		{"resets", 16, repeat("o", "\x1bc", 32<<10), false},
		{"rewrites of a long line", 16, func(i int) string {
			return shown(strings.Repeat("x", 60_000) + strings.Repeat("\ra\rb", 1000))
		}, false},
		{"resizes", 10_000, func(i int) string { return event(0, "r", fmt.Sprintf("%dx64", 999+i%2)) + shown("x") }, false},
		{"many terminals", 10_000, func(i int) string {
			return event(0, fmt.Sprint("resize.", i+1), "1000x64") + event(0, fmt.Sprint("terminal.", i+1), "x")
		}, false},
		{"many streams", 10_000, func(i int) string { return event(0, fmt.Sprint("stdout.", i), strings.Repeat("x", 100)) }, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			hostile := &hostileRecording{events: c.events, event: c.event}
			recording := io.MultiReader(strings.NewReader(header(65535, 65535)), hostile, strings.NewReader(shown("m\r\n$ reboot\r\n")))
			before := liveHeap()

			found, longest := false, 0
			err := Read(t.Context(), recording, func(l Line) error {
				found = found || l.Text == "$ reboot"
				longest = max(longest, len(l.Text))
				return nil
			})

			if c.emulated {
				testcheck.NoError(t, err)
			} else if !errors.Is(err, ErrNotEmulated) {
				t.Errorf("got %v, want the work to be limited by %v", err, ErrNotEmulated)
			}
			if !found {
				t.Error("the transcript lacks the command at the end")
			}
			if limit := before + maxEmulatorBytes + 8<<20; hostile.mostHeap > limit {
				t.Errorf("the heap grew to %d MiB, want at most %d", hostile.mostHeap>>20, limit>>20)
			}
			if limit := maxLineBytes + (maxCells+maxColumns)*maxCellBytes; longest > limit {
				t.Errorf("a line has %d bytes, want at most %d", longest, limit)
			}
		})
	}
}

// Ordinary output stays within the budget, even short lines in a wide terminal.
func TestOrdinaryOutputIsEmulated(t *testing.T) {
	for _, output := range []string{"y\r\n", "\r\n", "\x1b[H\x1b[2J" + strings.Repeat("a line of watch\r\n", 10)} {
		tr := &transcriber{ctx: t.Context(), out: &typingFilter{emit: func(entry) error { return nil }}, budget: initialBudget}
		tr.terminal(0).resize("400x100")
		tr.terminal(0).write(strings.Repeat(output, 200)) // fills the screen
		before := tr.budget

		tr.terminal(0).write(strings.Repeat(output, 200))

		if tr.budget < before {
			t.Errorf("%.20q costs %d more than it earns", output, before-tr.budget)
		}
	}
}

// checkNothingVanishes replaces each "%" in a terminal's output with a letter of its own, and each "#"
// with a wide one. Whatever the output does to them, the transcript must have them all. A "|" resizes
// the terminal.
func checkNothingVanishes(t *testing.T, output string) {
	const firstNarrow, firstWide, letterCount = 0x1401, 0x4e00, 600
	count := rune(0)
	unique := strings.Map(func(r rune) rune {
		if count == letterCount || (r != '%' && r != '#') {
			return r
		}
		count++
		if r == '%' {
			return firstNarrow + count
		}
		return firstWide + count
	}, output)

	recording := header(7, 4)
	var drawn strings.Builder
	filter := playback.NewScreen(&drawn, 0)
	for i, part := range strings.Split(unique, "|") {
		recording += event(0, "r", fmt.Sprintf("%dx%d", 7+i%3-i%5, 4+i%4-i%3)) + shown(part)
		testcheck.NoError(t, filter.Show(sessioncast.Event{Kind: "shown", Text: part}))
	}

	var all strings.Builder
	err := transcribe(t.Context(), strings.NewReader(recording), func(e entry) error {
		all.WriteString(e.Text + "\n")
		return nil
	})
	if err != nil && !errors.Is(err, ErrNotEmulated) {
		t.Fatalf("%q: %v", unique, err)
	}

	for _, r := range drawn.String() {
		if r >= firstNarrow && unicode.IsLetter(r) && !strings.ContainsRune(all.String(), r) {
			t.Fatalf("%q: the transcript lacks %c:\n%s", unique, r, &all)
		}
	}
}

// Random text is mixed with everything that moves the cursor, scrolls or erases.
func TestNothingVanishes(t *testing.T) {
	tokens := strings.Fields(`% % %% %%%%%%%% # ## | ^7 ^8 ^D ^E ^M ^c ^[?1049h ^[?1049l ^[4h ^[4l ^[2;3r ^[r ^[3;5H`)
	tokens = append(tokens, " ", "\r", "\n", "\r\n", "\b", "\t", "\u0301")
	for _, final := range "@ABCDEFGHIJKLMPSTXZbdsu" {
		tokens = append(tokens, "^["+string(final), "^[1"+string(final), "^[2"+string(final), "^[9"+string(final))
	}
	random := rand.New(rand.NewPCG(1, 2))

	for range 100 {
		var output strings.Builder
		for range 500 {
			output.WriteString(tokens[random.IntN(len(tokens))] + strings.Repeat("%", random.IntN(2)))
		}
		checkNothingVanishes(t, strings.ReplaceAll(output.String(), "^", "\x1b"))
	}
}

func FuzzScreen(f *testing.F) {
	f.Add("%%%%%%%%#\r\n%\x1b[A\x1b[2P%|\x1b[2;3r\x1b[L\x1b[?1049h%\x1b[1J")
	f.Fuzz(checkNothingVanishes)
}

// Whatever a recording holds, its lines are text.
func FuzzTranscript(f *testing.F) {
	for _, c := range lineCases {
		f.Add(header(10, 3) + c.events)
	}
	f.Fuzz(func(t *testing.T, recording string) {
		// Most recordings are damaged. The lines before the damage must be text too.
		_ = Read(t.Context(), strings.NewReader(recording), func(l Line) error {
			isHostile := func(r rune) bool { return r != '\t' && operator.IsHostile(r) }
			if !utf8.ValidString(l.Text) || strings.ContainsFunc(l.Text, isHostile) || l.At < 0 || l.At > 2*maxSeconds {
				t.Errorf("got the line %+v, want only text and a valid time", l)
			}
			return nil
		})
	})
}
