//go:build upgrade

package upgrade

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
)

// A secretRoute is one way in which a secret gets into the fleet.
type secretRoute struct {
	name string
	send func(w *world, version, secret string)

	// unknown is set if fleet cannot know that the text is a secret. It is then stored as output.
	unknown bool
	// staysVisible is set if a later release cannot hide what 0.6.0 has stored.
	staysVisible bool
}

var secretRoutes = []secretRoute{
	{name: "stdin", send: func(w *world, version, secret string) {
		w.sendInput(version, secret, "run", "h4", "--stdin", "--", "cat >"+w.path("received"))
		w.wantReceived(secret)
	}},
	{name: "echoedkey", send: func(w *world, version, secret string) {
		key := "-----BEGIN PRIVATE KEY-----\n" + secret + "\n-----END PRIVATE KEY-----\n"
		w.sendInput(version, key, "run", "h4", "--stdin", "--", "tee "+w.path("received"))
		w.wantReceived(key)
	}},
	{name: "variable", send: func(w *world, version, secret string) {
		w.sendInput(version, secret, "run", "h4", "--env", "VALUE", "--stdin=false", "--", `printf %s "$VALUE" | tee `+w.path("received"))
		w.wantReceived(secret)
	}},
	{name: "typedpassword", send: func(w *world, version, secret string) {
		w.mustFleet(version, "run", "h4", "--env", "DB_PASSWORD="+secret, "--", `printf %s "$DB_PASSWORD" >`+w.path("received"))
		w.wantReceived(secret)
	}},
	{name: "grant", send: func(w *world, version, secret string) {
		w.sendInput(version, secret, "param", "put", "/shop/"+version, "--secret")
		script := "FLEET_SOCKET=" + w.hosts[3].socket() + " " + w.binaries[version] + " param exec /shop -- env | tee " + w.path("received")
		w.sendInput(version, "", "run", "h4", "--", script)
		w.wantReceived(secret)
	}},
	{name: "diff", unknown: true, send: func(w *world, version, secret string) {
		path := w.write("ldap.conf", "bind_with "+secret+"\n")
		check(w.t, errors.Join(os.Chmod(path, 0o644), os.Chmod(w.dir, 0o755))) // diffs hide private files
		out := w.sendInput(version, "", "run", "h4", "--document", "Fleet-File", "Path="+path, "Content=x", "Check=True")
		if !strings.Contains(out, secret) {
			w.t.Errorf("%s: the sender does not see the diff:\n%s", version, out)
		}
	}},
	{name: "forgottenflag", staysVisible: true, send: func(w *world, version, secret string) {
		w.sendInput(version, secret, "param", "put", "/mail/"+version+"/password")
	}},
}

// TestViewerSeesNoSecret sends a marked secret through each route, first with release 0.6.0. That must
// leak, which shows that the search works. After the upgrade, nothing leaks, and old input is hidden.
func TestViewerSeesNoSecret(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]string{"previous": releaseBinary(t, "0.6.0"), "this": snapshottingBinary(t)})
	w.awaitLevel(8)
	w.populateLevel3()
	w.runLines("operator add reader --role viewer --new "+w.path("reader"), "param grant put /shop --label role=web")

	mark := func(version string, route secretRoute) string { return "Zq7" + version + "9x" + route.name + "Kv3" }
	sendAll := func(version string) (visible, stored []byte) {
		for _, route := range secretRoutes {
			route.send(w, version, mark(version, route))
		}
		return w.fetchAsViewer(version), w.storedFiles(version)
	}

	visible, stored := sendAll("previous")
	for _, route := range secretRoutes {
		if secret := []byte(mark("previous", route)); !bytes.Contains(visible, secret) || !bytes.Contains(stored, secret) {
			t.Errorf("%s: the search misses the leak of 0.6.0", route.name)
		}
	}

	w.upgradeAroundOldHost("Zq7oldhostKv3")
	visible, stored = sendAll("this")
	for _, route := range secretRoutes {
		secret := []byte(mark("this", route))
		if bytes.Contains(visible, secret) {
			t.Errorf("%s: the viewer sees the secret", route.name)
		}
		if bytes.Contains(stored, secret) && !route.unknown {
			t.Errorf("%s: the secret is stored in clear", route.name)
		}
		if bytes.Contains(visible, []byte(mark("previous", route))) && !route.staysVisible {
			t.Errorf("%s: the viewer still sees what 0.6.0 has stored", route.name)
		}
	}
	if bytes.Contains(stored, []byte("Zq7oldhostKv3")) {
		t.Error("the input for a host of 0.6.0 is stored in clear")
	}
}

// upgradeAroundOldHost upgrades the fleet. Before each step it sends input to h4, which is upgraded last.
func (w *world) upgradeAroundOldHost(secret string) {
	send := func(want string) {
		out := w.sendInput("this", secret, "run", "h4", "--stdin", "--", "cat >"+w.path("on-old-host"))
		if !strings.Contains(out, want) {
			w.t.Errorf("input for a host of 0.6.0: got %q, want %q", out, want)
		}
		if _, err := os.Stat(w.path("on-old-host")); err == nil {
			w.t.Error("a host of 0.6.0 ran a command with sealed input")
		}
	}
	restart := func(hosts []*host) {
		for _, h := range hosts {
			h.stop()
			h.start("this")
			w.await(h.name+" to hear from the quorum", h.ready)
		}
	}

	send("sealed input needs voters of release 0.7.0")
	restart(w.hosts[:3])
	w.awaitLevel(9)
	send("the host needs an upgrade")
	restart(w.hosts[3:])
	w.await("h4 to accept input", func() bool {
		return strings.Contains(w.sendInput("this", "accepted", "run", "h4", "--stdin", "--", "cat"), "accepted")
	})
}

// sendInput runs the CLI with input on stdin and in $VALUE. It returns all output, whatever the exit code.
func (w *world) sendInput(version, input string, args ...string) string {
	cmd := w.command("credential", version, args...)
	cmd.Env = append(cmd.Env, "VALUE="+input)
	if input != "" {
		cmd.Stdin = strings.NewReader(input)
	}
	out, _ := cmd.CombinedOutput()
	return string(out)
}

// wantReceived checks the file in which a command has saved what it got.
func (w *world) wantReceived(secret string) {
	w.t.Helper()
	if got := readFile(w.t, w.path("received")); !bytes.Contains(got, []byte(secret)) {
		w.t.Errorf("the host received %q, want %q", got, secret)
	}
	check(w.t, os.Remove(w.path("received")))
}

// fetchAsViewer returns the decodings of all that a viewer gets from the CLI. Denials are part of it.
func (w *world) fetchAsViewer(version string) []byte {
	export := w.path("export-" + version)
	lines := []string{
		"audit ls -o json --limit 10000", "audit export " + export, "event ls -o json", "command ls --all --limit 1000 -o json",
		"param ls -o json", "param get /mail/previous/password", "param get /mail/this/password",
		"param get /shop/previous", "param get /shop/this", "node show h4 -o json", "status -o json", "session ls -o json",
	}
	ids, err := w.fleetAs("reader", version, "command", "ls", "--limit", "1000", "-o", "name")
	check(w.t, err)
	for id := range strings.FieldsSeq(string(ids)) {
		lines = append(lines, "command show -o json "+id, "command output -o json "+id, "command output "+id+" h4",
			"command grep Zq7 "+id, "command export "+id+" "+filepath.Join(export+"s", id), "command input "+id, "command input "+id+" VALUE")
	}

	check(w.t, os.MkdirAll(export+"s", 0o700))
	var all []byte
	for _, line := range lines {
		out, _ := w.command("reader", version, strings.Fields(line)...).CombinedOutput()
		all = append(all, decodings(out, maxEncodings)...)
	}
	return slices.Concat(all, w.decodeFiles(export), w.decodeFiles(export+"s"))
}

// storedFiles returns the decodings of each host's data directory and log, and of a decrypted backup.
// A relay forwards the same bytes that the target writes to its journal.
func (w *world) storedFiles(version string) (all []byte) {
	for _, h := range w.hosts {
		all = slices.Concat(all, w.decodeFiles(h.data()), w.decodeFiles(h.log()))
	}

	file := w.path(version + ".backup")
	w.mustFleet(version, "backup", "create", file, "--recipient", w.recipient, "--with-audit")
	keys, err := age.ParseIdentities(bytes.NewReader(readFile(w.t, w.path("backup.key"))))
	check(w.t, err)
	decrypted, err := age.Decrypt(bytes.NewReader(readFile(w.t, file)), keys...)
	check(w.t, err)
	plain, err := io.ReadAll(decrypted)
	check(w.t, err)
	return append(all, decodings(plain, maxEncodings)...)
}

// decodeFiles returns the decodings of the files at or below a path. Agents are running, so files can vanish.
func (w *world) decodeFiles(root string) (all []byte) {
	check(w.t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			content, _ := os.ReadFile(path)
			all = append(all, decodings(content, maxEncodings)...)
		}
		return nil
	}))
	return all
}

// maxEncodings is enough for base64 in a script, in base64 in JSON, in a compressed file.
const maxEncodings = 3

var (
	base64Run   = regexp.MustCompile(`[A-Za-z0-9+/]{16,}`)
	gzipMagic   = []byte{0x1f, 0x8b, 8}
	markedRun   = regexp.MustCompile(`Zq7\w+`)
	jsonEscapes = strings.NewReplacer(`\n`, "\n", `\/`, "/")
)

// decodings returns the marked secrets in b, also within JSON strings, base64 and gzip, down to a depth.
func decodings(b []byte, depth int) (found []byte) {
	found = append(bytes.Join(markedRun.FindAll(b, -1), []byte(" ")), ' ')
	if depth == 0 {
		return found
	}

	for rest := b; bytes.Contains(rest, gzipMagic); rest = rest[1:] {
		rest = rest[bytes.Index(rest, gzipMagic):]
		if r, err := gzip.NewReader(bytes.NewReader(rest)); err == nil {
			inflated, _ := io.ReadAll(r) // other data may follow
			found = append(found, decodings(inflated, depth-1)...)
		}
	}

	for _, run := range base64Run.FindAllString(jsonEscapes.Replace(string(b)), -1) {
		for start := range 4 { // the run may begin with other letters, such as a length
			decoded, _ := base64.RawStdEncoding.DecodeString(run[start:]) // it returns what precedes an error
			found = append(found, bytes.TrimSpace(decodings(decoded, depth-1))...)
		}
	}
	return found
}
