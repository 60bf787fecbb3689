package cli

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

// The only voter commits an entry by a clock that is three hours ahead. Afterward, durations must
// still work, status must name the remedy, and that remedy must bring fleet time back.
func TestFleetTimeAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	w, h := newWorld(t), newHosts(t)
	w.vars["HOME"] = w.Home
	want := func(code int, pattern string, args ...string) {
		t.Helper()
		got := w.run(t, args...)
		if output := w.stdout.String() + w.stderr.String(); got != code || !regexp.MustCompile(pattern).MatchString(output) {
			t.Fatalf("fleet %s: exit %d, want %d and %q\n%s", strings.Join(args, " "), got, code, pattern, output)
		}
	}
	file := func(name string) string { return filepath.Join(h.dir, name) }

	// The fleet is created an hour ago, because a reset cannot go back before that.
	w.Now = func() time.Time { return time.Now().Add(-time.Hour) }
	want(0, "", "init", "--name", "acme", "--root-key", file("root"), "--data-dir", h.data(1), "--listen", h.at(1), "--enroll-only")
	h.start(1)
	h.wait(1, `reachable, last response`)
	h.halt(1)

	// A recovery is the simplest way to commit an entry by a wrong clock.
	recovery := []string{"quorum", "recover", "--root-key", file("root"), "--data-dir", h.data(1)}
	w.Now = func() time.Time { return time.Now().Add(3 * time.Hour) }
	want(0, "", append(recovery, "--yes")...)
	w.Now = time.Now
	h.start(1)
	h.wait(1, `ahead of the clock(?s:.*)fleet quorum recover --reset-time`)

	want(0, "lease ci", "lease", "create", "ci", "--role", "viewer", "--until", "1h", "--new", file("ci"))
	want(0, "", "operator", "add", "kim", "--role", "viewer", "--until", "1h", "--new", file("kim"))
	want(0, "", "operator", "put", "kim", "--until", "2h")
	want(1, "in the past by fleet time", "operator", "put", "kim", "--until", time.Now().Add(time.Hour).Format(time.RFC3339))
	want(0, "", "cve", "risk", "accept", "CVE-2026-0001", "--until", "1h", "--reason", "test")
	want(0, `"Expired": false`, "cve", "risk", "ls", "-o", "json")
	want(0, "CreateLease", "audit", "ls", "--since", "10m")

	h.halt(1)
	want(0, `leases that end +ci\noperator +kim expires at (?s:.*)check dates in .*CVE-2026-0001(?s:.*)nothing was changed`, append(recovery, "--reset-time", "--dry-run")...)
	want(0, "fleet time +goes back from", append(recovery, "--reset-time", "--yes")...)
	h.start(1)
	h.wait(1, `reachable, last response`)

	want(0, "", "operator", "put", "kim", "--until", time.Now().Add(time.Hour).Format(time.RFC3339))
	want(0, "", "operator", "add", "rescue", "--admin", "--new", file("rescue"), "--root-key", file("root"), "--socket", filepath.Join(h.data(1), "fleet.sock"))
	want(4, "revoked", "node", "ls", "--credential", file("ci"))
	want(0, "TimeResetFrom", "audit", "ls", "--since", "10m", "-o", "json")
}
