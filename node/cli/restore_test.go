package cli

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"filippo.io/age"

	"fleet/node/cluster/backup"
	"fleet/node/lib/testcheck"
)

// hosts manages in-process agents that can be started and stopped individually.
type hosts struct {
	t    *testing.T
	dir  string
	addr map[int]string

	mu   sync.Mutex // guards stop
	stop map[int]func()
}

func newHosts(t *testing.T) *hosts {
	h := &hosts{t: t, dir: shortDir(t), addr: map[int]string{}, stop: map[int]func(){}}
	t.Cleanup(func() {
		for i := range h.addr {
			h.halt(i)
		}
	})
	return h
}

func (h *hosts) data(i int) string { return filepath.Join(h.dir, fmt.Sprintf("d%d", i)) }

// at returns a host's address, which is stable across restarts.
func (h *hosts) at(i int) string {
	if h.addr[i] == "" {
		h.addr[i] = testcheck.FreeAddress(h.t)
	}
	return h.addr[i]
}

// start starts a host's agent and waits until it is running.
func (h *hosts) start(i int) {
	h.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	a, done := newWorld(h.t), make(chan struct{})
	a.Now = time.Now
	go func() {
		defer close(done)
		if code := execute(ctx, a.Env, []string{"fleet", "agent", "--data-dir", h.data(i), "--listen", h.at(i), "--advertise", h.at(i), "--log-level", "error"}); code != 0 {
			h.t.Errorf("agent %d: exit %d: %s", i, code, a.stderr.String())
		}
	}()
	h.mu.Lock()
	h.stop[i] = func() { cancel(); <-done }
	h.mu.Unlock()
	h.wait(i, `data|node`)
}

// halt stops a host's agent.
func (h *hosts) halt(i int) {
	h.mu.Lock()
	stop := h.stop[i]
	delete(h.stop, i)
	h.mu.Unlock()
	if stop != nil {
		stop()
	}
}

// wait waits until a host's "fleet status" matches pattern.
func (h *hosts) wait(i int, pattern string) {
	h.t.Helper()
	want := regexp.MustCompile(pattern)
	probe := newWorld(h.t)
	probe.Now = time.Now
	for deadline := time.Now().Add(time.Minute); ; {
		probe.stdout.Reset()
		probe.stderr.Reset()
		if code := execute(h.t.Context(), probe.Env, []string{"fleet", "status", "--socket", filepath.Join(h.data(i), "fleet.sock")}); code == 0 && want.MatchString(probe.stdout.String()+probe.stderr.String()) {
			return
		}
		if time.Now().After(deadline) {
			h.t.Fatalf("status of host %d never matched %s: %s%s", i, pattern, probe.stdout.String(), probe.stderr.String())
		}
		time.Sleep(50 * time.Millisecond)
	}
}

const (
	backupKey    = "AGE-SECRET-KEY-1LH6JAE0K6PEFQAYFC8DNKNY0SE0YMRSYDRSZ27D6R4WWU33ANE0SZQ4AYQ"
	backupPublic = "age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"
)

// TestRestore loses every voter, and restores the fleet on an ordinary host from a backup and
// the root key.
func TestRestore(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	w, h := newWorld(t), newHosts(t)
	w.Now = time.Now
	w.vars["HOME"] = w.Home
	must := func(args ...string) string {
		t.Helper()
		if code := w.run(t, args...); code != 0 {
			t.Fatalf("fleet %s: exit %d\n%s%s", strings.Join(args, " "), code, w.stdout.String(), w.stderr.String())
		}
		return w.stdout.String()
	}
	mustFail := func(code int, want string, args ...string) {
		t.Helper()
		if got := w.run(t, args...); got != code || !regexp.MustCompile(want).MatchString(w.stderr.String()) {
			t.Errorf("fleet %s: exit %d, want %d\n%s\nwant %s", strings.Join(args, " "), got, code, w.stderr.String(), want)
		}
	}
	root, token, identity := filepath.Join(h.dir, "acme.key"), filepath.Join(h.dir, "t"), filepath.Join(h.dir, "age")
	if err := os.WriteFile(identity, []byte(backupKey+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	must("init", "--name", "acme", "--root-key", root, "--data-dir", h.data(1), "--listen", h.at(1), "--node-name", "host1", "--enroll-only")
	h.start(1)
	h.wait(1, `reachable, last response`)
	must("activation", "create", "--limit", "3", "--token-file", token)
	join := func(i int) {
		must("join", "--token-file", token, "--data-dir", h.data(i), "--listen", h.at(i), "--node-name", fmt.Sprintf("host%d", i), "--enroll-only")
		h.start(i)
		h.wait(i, `reachable, last response`)
	}
	join(2)
	join(3)
	must("node", "label", "host2", "disk=ssd")
	must("run", "--all", "--", "echo before")
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("c4n4ry-of-restore\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	must("param", "put", "/app/password", "--secret", "--file", secret)

	// The restore will use a scheduled backup.
	safe := filepath.Join(h.dir, "safe")
	if err := os.Mkdir(safe, 0o700); err != nil {
		t.Fatal(err)
	}
	must("backup", "schedule", "put", "daily", "--schedule", "rate(1 day)", "--directory", safe, "--recipient", backupPublic)
	var scheduled []string
	for deadline := time.Now().Add(time.Minute); len(scheduled) == 0; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("no scheduled backup: %s", must("backup", "schedule", "show", "daily"))
		}
		scheduled, _ = filepath.Glob(filepath.Join(safe, "daily.*"))
	}

	plain, keys := filepath.Join(h.dir, "plain.backup"), filepath.Join(h.dir, "keys.backup")
	must("backup", "create", plain, "--recipient", backupPublic)
	mustFail(64, `requires a recipient`, "backup", "create", keys, "--with-keys", "--data-dir", h.data(1))
	mustFail(1, `is not a voter`, "backup", "create", keys, "--with-keys", "--recipient", backupPublic, "--data-dir", h.data(2))
	if out := must("backup", "create", keys, "--with-keys", "--recipient", backupPublic, "--data-dir", h.data(1)); !strings.Contains(out, "keys of      host1\n") {
		t.Errorf("backup with keys: %s", out)
	}
	join(4) // joins after the backup
	must("node", "label", "host3", "late=yes")
	restore := func(i int, file string, more ...string) []string {
		return append([]string{"backup", "restore", file, "--identity", identity, "--root-key", root, "--data-dir", h.data(i)}, more...)
	}
	mustFail(1, `the fleet still has reachable voters: \w+.* \(\d of \d\)`, restore(2, plain, "--yes")...)

	h.halt(1)
	lostDir := h.data(1) + ".burnt"
	if err := os.Rename(h.data(1), lostDir); err != nil {
		t.Fatal(err)
	}
	mustFail(1, `no host found in .* and the backup contains no host keys`, restore(5, plain, "--yes")...)
	h.halt(4)
	mustFail(1, `this host, host4 .* is not in the backup`, restore(4, plain, "--yes")...)
	h.halt(2)
	mustFail(64, `confirm with --yes`, restore(2, plain)...)
	if !strings.Contains(w.stderr.String(), "host1 (unreachable)") || !strings.Contains(w.stderr.String(), "newer hosts must join again") {
		t.Errorf("before the prompt: %s", w.stderr.String())
	}
	moved := safe + ".moved" // simulate moving the backup disk to another machine
	if err := os.Rename(safe, moved); err != nil {
		t.Fatal(err)
	}
	must(restore(2, filepath.Join(moved, filepath.Base(scheduled[0])), "--yes")...)
	if stderr := w.stderr.String(); !strings.Contains(stderr, "backup schedule daily was restored, but cannot run: there is no directory "+safe) {
		t.Errorf("backup schedule warning: %s", stderr)
	}
	if stderr := w.stderr.String(); !strings.Contains(stderr, "signed by voter host1 (") || strings.Contains(stderr, "cannot verify") {
		t.Errorf("signer of a scheduled backup: %s", stderr)
	}
	mustFail(1, `already has a quorum log`, restore(2, plain, "--yes")...)

	// The signer of that backup is now a former voter.
	mustFail(64, `(?s)cannot verify the backup and its dates, signed by voter host1 .*restore another backup`,
		restore(3, filepath.Join(moved, filepath.Base(scheduled[0])))...)

	h.start(2)
	h.wait(2, `voter`)

	w.vars["FLEET_ADDRESS"] = h.at(2)
	// Wait until host3 is online; otherwise its result is printed separately.
	for end := time.Now().Add(time.Minute); !regexp.MustCompile(`host3 .*Online`).MatchString(must("node", "ls")) && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
	if got := must("run", "--node", "host[2-3]", "--", "echo after"); got != "host[2-3] (2)\n  after\n" {
		t.Errorf("after the restore: %q", got)
	}
	nodes := must("node", "ls")
	if !strings.Contains(nodes, "disk=ssd") || strings.Contains(nodes, "late=yes") || strings.Contains(nodes, "host4") {
		t.Errorf("restored hosts:\n%s", nodes)
	}
	if got := must("param", "get", "/app/password"); got != "c4n4ry-of-restore\n" {
		t.Errorf("secret decrypted by a host that was never a voter: %q", got)
	}
	if got := must("param", "ls", "--exposed", "-o", "name"); got != "/app/password\n" {
		t.Errorf("secrets exposed to the lost voter: %q", got)
	}
	if err := os.WriteFile(secret, []byte("c4n4ry-of-restore, changed\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	must("param", "put", "/app/password", "--secret", "--file", secret)
	if got := must("param", "ls", "--exposed", "-o", "name"); got != "" {
		t.Errorf("after it was changed: %q", got)
	}
	assertSecretAbsent(t, h.dir, "c4n4ry-of-restore")
	if out := must("command", "ls"); !strings.Contains(out, "echo before") {
		t.Errorf("commands:\n%s", out)
	}

	// The lost voter returns, and no host trusts it.
	if err := os.Rename(lostDir, h.data(1)); err != nil {
		t.Fatal(err)
	}
	h.start(1)
	h.wait(1, `recovered by force without this host, as epoch [0-9]{10}`)
}

// encodings returns text as plaintext and in its three possible base64 alignments.
func encodings(text string) [][]byte {
	all := [][]byte{[]byte(text)}
	for i := range 3 {
		coded := base64.StdEncoding.EncodeToString([]byte(strings.Repeat(" ", i) + text))
		all = append(all, []byte(coded[4:len(coded)-4]))
	}
	return all
}

func holds(b []byte, text string) bool {
	for _, form := range encodings(text) {
		if bytes.Contains(b, form) {
			return true
		}
	}
	return false
}

// assertSecretAbsent fails if any file under dir, such as a log, snapshot, backup or journal,
// contains secret.
func assertSecretAbsent(t *testing.T, dir, secret string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil //nolint:nilerr // a file that has just gone holds nothing
		}
		if b, err := os.ReadFile(path); err == nil && holds(b, secret) {
			t.Errorf("%s contains a plaintext secret", path)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// TestRestoreWithKeys restores a lost voter's identity and its software package on an empty machine.
func TestRestoreWithKeys(t *testing.T) {
	testcheck.Long(t)
	w, h := newWorld(t), newHosts(t)
	w.Now = time.Now
	w.vars["HOME"] = w.Home
	must := func(args ...string) string {
		t.Helper()
		if code := w.run(t, args...); code != 0 {
			t.Fatalf("fleet %s: exit %d\n%s%s", strings.Join(args, " "), code, w.stdout.String(), w.stderr.String())
		}
		return w.stdout.String()
	}
	root, identity, file := filepath.Join(h.dir, "acme.key"), filepath.Join(h.dir, "age"), filepath.Join(h.dir, "keys.backup")
	if err := os.WriteFile(identity, []byte(backupKey+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	must("init", "--name", "acme", "--root-key", root, "--data-dir", h.data(1), "--listen", h.at(1), "--node-name", "host1", "--enroll-only")
	h.start(1)
	h.wait(1, `reachable, last response`)
	must("node", "label", "host1", "disk=ssd")

	shop := filepath.Join(h.dir, "shop")
	testcheck.NoError(t, os.Mkdir(shop, 0o700))
	for _, script := range []string{"install.sh", "uninstall.sh"} {
		testcheck.NoError(t, os.WriteFile(filepath.Join(shop, script), []byte("#!/bin/sh\n"), 0o700))
	}
	must("package", "put", shop, "--version", "1.0")

	must("backup", "create", file, "--with-keys", "--with-files", "--recipient", backupPublic, "--data-dir", h.data(1))
	assertNoVoterKeys(t, file)
	h.halt(1)
	if err := os.RemoveAll(h.data(1)); err != nil {
		t.Fatal(err)
	}
	must("backup", "restore", file, "--identity", identity, "--root-key", root, "--data-dir", h.data(1), "--yes")
	h.start(1)
	h.wait(1, `reachable, last response`)
	if out := must("node", "ls"); !strings.Contains(out, "disk=ssd") {
		t.Errorf("restored state:\n%s", out)
	}
	if got := must("run", "--all", "--", "echo after"); got != "after\n" {
		t.Errorf("after the restore: %q", got)
	}

	// This reads the package's files from the store.
	if out := must("backup", "create", file+"2", "--with-files", "--recipient", backupPublic); !strings.Contains(out, "\nfiles of     package shop 1.0\n") {
		t.Errorf("a backup after the restore printed:\n%swant the files of package shop 1.0", out)
	}
}

// assertNoVoterKeys fails unless a backup has only the host's key, like a scheduled one.
func assertNoVoterKeys(t *testing.T, file string) {
	t.Helper()
	key, err := age.ParseX25519Identity(backupKey)
	testcheck.NoError(t, err)
	content, err := os.ReadFile(file)
	testcheck.NoError(t, err)
	b, err := backup.Read(bytes.NewReader(content), key)
	testcheck.NoError(t, err)

	for name := range b.Parts {
		if strings.HasSuffix(name, ".key") && name != "host/keys/agent.key" {
			t.Errorf("the backup has %s, want only the agent key", name)
		}
	}
}
