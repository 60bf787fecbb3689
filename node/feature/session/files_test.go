//go:build linux || darwin

package session

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pkg/sftp"

	"fleet/node/lib/testcheck"
)

func TestFiles(t *testing.T) {
	h := serve(t, nil)
	c, err := sftp.NewClient(h.client)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	put, got := filepath.Join(dir, "a b"), bytes.Repeat([]byte("0123456789abcdef"), 20_000)
	f, err := c.Create(put)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.ReadFrom(bytes.NewReader(got)); err != nil {
		t.Fatal(err)
	}
	testcheck.NoError(t, f.Close())
	if f, err = c.Open(put); err != nil {
		t.Fatal(err)
	}
	if b, err := io.ReadAll(f); err != nil || !bytes.Equal(b, got) {
		t.Errorf("read %d bytes, %v; want %d", len(b), err, len(got))
	}
	if _, err := c.Open(filepath.Join(dir, "none")); !os.IsNotExist(err) {
		t.Errorf("a file that is not there: %v", err)
	}
	testcheck.NoError(t, c.PosixRename(put, filepath.Join(dir, "c")))
	if err := c.Remove(put); err == nil {
		t.Error("a file was removed that had another name")
	}
	testcheck.NoError(t, c.Remove(filepath.Join(dir, "c")))
	_ = c.Close()
	err = h.end()
	want := strings.ReplaceAll(`sftp
put D/a b (320000 bytes)
failed: get D/none (no such file)
mv D/a b D/c
failed: rm D/a b (no such file)
failed: rmdir D/a b (no such file)
rm D/c
get D/a b (320000 bytes), not closed`, "D", dir)
	if got := h.seen(); got != want || err != nil {
		t.Errorf("%v, events\n%s\nwant\n%s", err, got, want)
	}
}

// A stream yields the same packets however it is split into writes, even with bogus lengths.
func FuzzPackets(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x0d\x06\x00\x00\x00\x01\x00\x00\x00\x01a123\x00\x00\x00\x01\x05"), 3)
	f.Add([]byte("\x00\x00\x00\x00\x00\xff\xff\xff\xff\x03abc"), 1)
	f.Fuzz(func(t *testing.T, b []byte, size int) {
		see := func(size int) string {
			var seen strings.Builder
			p := packets{see: func(p packet) error {
				if len(p.rest) > maxSeen {
					t.Fatalf("%d bytes of a packet were kept", len(p.rest))
				}
				seen.WriteString(string(p.kind) + string(p.rest) + "|")
				return nil
			}}
			for rest := b; len(rest) > 0; {
				n := min(size, len(rest))
				testcheck.NoError(t, p.write(rest[:n]))
				rest = rest[n:]
			}
			return seen.String()
		}
		if whole, cut := see(len(b)+1), see(max(1, size)); whole != cut {
			t.Errorf("whole %q, in pieces %q", whole, cut)
		}
	})
}

// sftpPacket encodes a packet with request ID 1.
func sftpPacket(kind byte, fields ...any) []byte {
	return appendFields(nil, appendFields([]byte{kind, 0, 0, 0, 1}, fields...))
}

func watchFiles(requests, replies []byte) (events []string, f *files, err error) {
	f = &files{asked: map[uint32]asked{}, open: map[string]*file{}, event: func(line string) error {
		events = append(events, line)
		return nil
	}}
	err = errors.Join((&packets{see: f.handleClientPacket}).write(requests), (&packets{see: f.handleServerPacket}).write(replies), f.reportUnfinished())
	return events, f, err
}

// All requests share one ID and are sent before the first reply.
func TestFileEvents(t *testing.T) {
	p, zero := sftpPacket, int64(0)
	status := func(c sftpCode) []byte { return p(sftpStatus, uint32(c)) }
	ok := status(sftpOK)
	var requests, replies []byte
	var want []string
	for _, c := range []struct {
		request, reply []byte
		event          string
	}{
		{p(sftpInit), p(sftpVersion), ""},
		{p(sftpStat, "a"), status(sftpNoFile), ""},
		{p(sftpLstat, "a"), status(sftpDenied), "failed: stat a (permission denied)"},
		{p(sftpOpendir, "d"), status(sftpDenied), "failed: ls d (permission denied)"},
		{p(sftpOpen, "a", openWrite, 0), status(sftpDenied), "failed: put a (permission denied)"},
		{p(sftpSetstat, "a", attrMode, 0o4755), ok, "chmod 4755 a"},
		{p(sftpSetstat, "a", attrSize|attrTimes, zero, 0, 60), ok, "truncate 0, touch 1970-01-01T00:01:00Z a"},
		{p(sftpExtend, extLsetstat, "a", attrOwner, 1, 2), status(sftpDenied), "failed: chown 1:2 a (permission denied)"},
		{p(sftpOpen, "a", openRead, 0), p(sftpHandle, "A"), ""},
		{p(sftpOpen, "b", openRead|openWrite, 0), p(sftpHandle, "B"), ""},
		{p(sftpExtend, extCopy, "A", zero, zero, "B", zero), ok, "cp a b"},
		{p(sftpFsetstat, "B", attrMode, 0o600), ok, "chmod 0600 b"},
		{p(sftpWrite, "B", zero, "abc"), ok, ""},
		{p(sftpFsetstat, "B", attrSize, int64(3)), ok, ""},
		{p(sftpWrite, "B", zero, "abc"), status(sftpFailure), "failed: write b (failure)"},
		{p(sftpWrite, "B", zero, "abc"), status(sftpFailure), ""},
		{p(sftpRead, "B", zero, 9), p(sftpData, "ab"), ""},
		{p(sftpRead, "B", zero, 9), status(sftpEOF), ""},
		{p(sftpClose, "B"), ok, "put b (3 bytes, 2 bytes read)"},
		{p(sftpClose, "A"), status(sftpFailure), "failed: get a (0 bytes) (failure)"},
		{p(sftpOpen, "c", openRead|openTruncate, 0), p(sftpHandle, "A"), ""},
		{p(sftpClose, "A"), ok, "put c (0 bytes)"},
		{p(sftpOpendir, "d"), p(sftpHandle, "A"), ""},
		{p(sftpClose, "A"), ok, ""},
		{p(sftpRemove, "a"), nil, "rm a, result unknown"},
	} {
		requests, replies = append(requests, c.request...), append(replies, c.reply...)
		if c.event != "" {
			want = append(want, c.event)
		}
	}
	if got, _, err := watchFiles(requests, replies); err != nil || !slices.Equal(got, want) {
		t.Errorf("%v\ngot  %q\nwant %q", err, got, want)
	}
}

func TestFileEventsAreBounded(t *testing.T) {
	request := sftpPacket(sftpStat, strings.Repeat("x", 4096))
	if _, _, err := watchFiles(bytes.Repeat(request, maxTracked/4096), nil); !errors.Is(err, errTooManyFiles) {
		t.Errorf("got %v, want %v", err, errTooManyFiles)
	}
}

// The memory accounting matches what is retained, whatever either side sends.
func FuzzFileEvents(f *testing.F) {
	open, handle := sftpPacket(sftpOpen, "a", openWrite, 0), sftpPacket(sftpHandle, "A")
	f.Add(slices.Concat(open, open, sftpPacket(sftpClose, "A"), open), slices.Concat(handle, handle, sftpPacket(sftpStatus, 0)))
	f.Fuzz(func(t *testing.T, requests, replies []byte) {
		_, watched, _ := watchFiles(requests, replies)
		want := 0
		for _, queue := range watched.asked {
			for _, r := range queue {
				want += trackedSize(r.extension, r.name, r.to)
			}
		}
		for handle, o := range watched.open {
			want += trackedSize(handle, o.name)
		}
		if watched.tracked != want {
			t.Errorf("%d bytes accounted for, %d retained", watched.tracked, want)
		}
	})
}
