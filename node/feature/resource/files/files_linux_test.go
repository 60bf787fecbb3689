package files

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/lib/testcheck"
)

// hostIn returns a host with the data directory dir.
func hostIn(dir string) converge.Host {
	return converge.Host{File: func(name string) string { return filepath.Join(dir, name) }}
}

func TestFileGuarded(t *testing.T) {
	for _, c := range []struct {
		path, unit, guard string
		want              bool
	}{
		{"/etc/nftables.conf", "", "", true}, {"/etc/netplan/1.yaml", "", "", true}, {"/etc/hosts", "", "false", false},
		{"/etc/motd", "nginx.service", "", false}, {"/etc/motd", "", "true", true}, {"/srv/f", "wg-quick@wg0.service", "", true},
	} {
		if f := (fileInputs{path: c.path, service: fileService{unit: c.unit}, guard: c.guard}); f.guarded() != c.want {
			t.Errorf("%+v", c)
		}
	}
}

// FuzzEdits checks that edits are idempotent, and that removing a block loses no other line.
func FuzzEdits(f *testing.F) {
	f.Add("a\r\nk=1\nk=2", "k=3", "^k")
	f.Add("B\nx\nE\n", "", "")
	f.Fuzz(func(t *testing.T, text, line, pattern string) {
		match, err := regexp.Compile(pattern)
		if err != nil || strings.ContainsAny(line, "\r\n\ufeff") {
			return
		}
		in, once := document.Edit{Match: match, After: match, Begin: "B", End: "E"}, splitLines(text)
		once.setLine(in, line)
		twice := splitLines(once.String())
		if twice.setLine(in, line); twice.String() != once.String() {
			t.Errorf("%q, then %q", once, twice)
		}
		if twice.setBlock(in, "") != nil {
			return
		}
		before := strings.TrimRight(twice.String(), "\r\n")
		if twice.setBlock(in, line) == nil && (twice.setBlock(in, "") != nil || strings.TrimRight(twice.String(), "\r\n") != before) {
			t.Errorf("%q became %q", before, twice)
		}
	})
}

// Planning removes nothing, so this can use a mount that every Linux host has.
func TestPurgeRefusesMounts(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	s := &converge.Step{Task: &runcmd.Task{}, Host: hostIn(t.TempDir())}
	p := &purger{file: &fileStep{step: s, fileInputs: fileInputs{path: t.TempDir()}}}
	testcheck.NoError(t, p.plan(nil))
	if _, err := p.visit("/dev", &p.extra); err == nil || !strings.Contains(err.Error(), "is a mount point") {
		t.Errorf("got %v", err)
	}
}
