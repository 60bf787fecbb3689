//go:build linux || darwin

package session

import (
	"bufio"
	"bytes"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"fleet/node/lib/testcheck"
)

func plainLines(pieces ...[]byte) (lines []string) {
	var p plainText
	emit := func(line string) { lines = append(lines, line) }
	for _, b := range pieces {
		p.write(b, emit)
	}
	p.flush(len(p.line), emit)
	return lines
}

func TestPlainText(t *testing.T) {
	long := strings.Repeat("x", maxTranscriptLine-1)
	for input, want := range map[string][]string{
		"one\r\n\r\ntwo\rthree":                      {"one", "two", "three"},
		"\x1b[1;31mred\x1b(B\x1b[m \x1b]0;title\a$ ": {"red $ "},
		"\x1b]0;title\x1b\\after":                    {"after"},
		"\x1b]never ended\nnext":                     {"next"},
		"a\x00\b\x7f\xff\u0085\u2028\u202e\té":       {`a\x00\b\x7f\xff\u0085\u2028\u202e` + "\té"},
		long + "éy":                                  {long, "éy"},
	} {
		if got := plainLines([]byte(input)); !slices.Equal(got, want) {
			t.Errorf("%.40q: got %q, want %q", input, got, want)
		}
	}
}

func FuzzPlainText(f *testing.F) {
	f.Add([]byte("\x1b[31mé\r\n<0>sshd: x\x00"), uint(6))
	f.Add(bytes.Repeat([]byte{1, 0xe2}, maxTranscriptLine), uint(7))
	f.Fuzz(func(t *testing.T, b []byte, cut uint) {
		lines := plainLines(b)
		for _, line := range lines {
			if line == "" || len(line) > maxTranscriptLine || !utf8.ValidString(line) || strings.ContainsFunc(line, func(r rune) bool { return r != '\t' && !unicode.IsPrint(r) }) {
				t.Fatalf("unsafe line %q", line)
			}
		}
		if cut %= uint(len(b) + 1); !slices.Equal(plainLines(b[:cut], b[cut:]), lines) {
			t.Fatalf("the lines depend on a cut at %d", cut)
		}
	})
}

func socketPath(t *testing.T) string {
	dir, err := os.MkdirTemp("", "log") //nolint:usetesting // t.TempDir can exceed the limit for sockets
	testcheck.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Join(dir, "s")
}

func listenSyslog(t *testing.T, path string) *net.UnixConn {
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path})
	testcheck.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

var syslogLine = regexp.MustCompile(`^<86>\w{3} [ \d]\d \d\d:\d\d:\d\d fleet-session\[\d+\]: session=id operator="kim" account="a\\nb" line=\d+ (.*)\n$`)

// nextLine returns a message without its header.
func nextLine(conn net.Conn) string {
	b := make([]byte, 4096)
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	n, err := conn.Read(b)
	if m := syslogLine.FindSubmatch(b[:n]); m != nil && err == nil {
		return string(m[1])
	}
	return "malformed: " + string(b[:n])
}

func TestTranscriptOfSession(t *testing.T) {
	path := socketPath(t)
	syslog, transcript := listenSyslog(t, path), NewTranscript(path, "id", "kim", "a\nb")
	received := make(chan string)
	go func() {
		var all string
		for !strings.HasSuffix(all, "event: session closed\n") && !strings.Contains(all, "malformed") {
			all += nextLine(syslog) + "\n"
		}
		received <- all
	}()
	h := serve(t, func(c *Config) { c.Transcript = transcript })
	s := h.session(t)
	s.Stdin = strings.NewReader("piped-secret\n")
	testcheck.NoError(t, s.Run(`cat >/dev/null; printf 'a\n<0>sshd: \033[1mb'; echo c >&2`))

	s = h.session(t)
	testcheck.NoError(t, s.RequestPty("xterm", 24, 80, nil))
	in, err := s.StdinPipe()
	testcheck.NoError(t, err)
	out, err := s.StdoutPipe()
	testcheck.NoError(t, err)
	testcheck.NoError(t, s.Start(`stty -echo; echo ready; read p; echo got ${#p}`))
	for lines := bufio.NewScanner(out); lines.Scan() && !strings.Contains(lines.Text(), "ready"); {
		t.Log(lines.Text())
	}
	_, err = in.Write([]byte("typed-secret\n"))
	testcheck.NoError(t, err)
	testcheck.NoError(t, s.Wait())
	testcheck.NoError(t, h.end())
	if dropped, err := transcript.Close(); dropped > 0 {
		t.Fatalf("%d lines dropped: %v", dropped, err)
	}
	got := <-received
	for _, want := range []string{`^event: session opened`, `^event: exec .*cat >`, `^stdout.\d: a$`, `^stdout.\d: <0>sshd: b$`, `^stderr.\d: c$`, `^terminal: got 12$`} {
		if !regexp.MustCompile("(?m)" + want).MatchString(got) {
			t.Errorf("no line matches %s:\n%s", want, got)
		}
	}
	if strings.Contains(got, "secret") || strings.Contains(got, "malformed") {
		t.Errorf("the transcript has input or a malformed line:\n%s", got)
	}
}

func TestTranscriptDropsLines(t *testing.T) {
	const lines = 3 * maxQueued
	stalled := socketPath(t)
	listenSyslog(t, stalled)
	for path, least := range map[string]int{stalled: maxQueued, socketPath(t): lines + 2, "": lines + 2} {
		transcript := NewTranscript(path, "id", "kim", "root")
		transcript.writeOutput("terminal", bytes.Repeat([]byte("line\n"), lines))
		if dropped, err := transcript.Close(); dropped < least || dropped > lines+2 || err == nil {
			t.Errorf("%q: %d lines dropped: %v", path, dropped, err)
		}
		transcript.writeEvent("too late") // must not panic
	}
}

func TestTranscriptSurvivesSyslogRestart(t *testing.T) {
	path := socketPath(t)
	first, transcript := listenSyslog(t, path), NewTranscript(path, "id", "kim", "a\nb")
	got := []string{nextLine(first)}
	testcheck.NoError(t, first.Close())
	testcheck.NoError(t, os.Remove(path))
	second := listenSyslog(t, path)
	transcript.writeEvent("one\ntwo")
	got = append(got, nextLine(second))
	if dropped, err := transcript.Close(); dropped > 0 || !slices.Equal(got, []string{"event: session opened", `event: one\ntwo`}) {
		t.Errorf("got %q, with %d lines dropped: %v", got, dropped, err)
	}
}
