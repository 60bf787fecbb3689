//go:build upgrade

package upgrade

import (
	"os"
	"strings"
)

// oldHostIsNamed sends a command that h4 is too old for. The leader must end it there without asking h4.
func (w *world) oldHostIsNamed() {
	const want = "the host needs an upgrade for values that contain shell syntax"
	w.awaitLeaderKnowsOldHost(want)

	before, err := os.ReadFile(w.hosts[3].log())
	check(w.t, err)

	out, err := w.fleet("this", "run", "h[3-4]", "-o", "json", "--document", "quoted", "Path="+w.path("named"), "Note=a;true")

	if err == nil || strings.Count(string(out), want) != 1 || !strings.Contains(string(out), `"HostTooOld"`) {
		w.t.Errorf("got %v and this output, want HostTooOld and %q for h4 alone:\n%s", err, want, out)
	}
	after, err := os.ReadFile(w.hosts[3].log())
	check(w.t, err)
	if logged := string(after[len(before):]); strings.Contains(logged, "command refused") {
		w.t.Errorf("h4 was sent the command:\n%s", logged)
	}
}

// awaitLeaderKnowsOldHost waits until the leader gives its own reason for not running a command on h4. It does
// so only after a heartbeat on h4's current connection, which a restart of the voters replaces.
// Until then, h4 must refuse the command itself.
func (w *world) awaitLeaderKnowsOldHost(reason string) {
	w.await("a heartbeat of h4 to reach the leader", func() bool {
		out, err := w.fleet("this", "run", "h4", "-o", "json", "--document", "quoted", "Path="+w.path("probe"), "Note=a;true")
		if err == nil || !strings.Contains(string(out), `"HostTooOld"`) {
			w.t.Fatalf("got %v and this output, want HostTooOld:\n%s", err, out)
		}
		return strings.Contains(string(out), reason)
	})
}

// oldAndNewHostsSkipAlike checks that both clients report a skipped document, whether or not its host signs codes.
func (w *world) oldAndNewHostsSkipAlike() {
	const document = `schemaVersion: "2.2"
mainSteps:
  - {action: "aws:runShellScript", name: a, precondition: {StringEquals: [platformType, Windows]}, inputs: {runCommand: ["true"]}}
`
	check(w.t, os.WriteFile(w.path("elsewhere.yaml"), []byte(document), 0o600))
	w.mustFleet("this", "document", "put", w.path("elsewhere.yaml"))

	for cli := range w.binaries {
		out, err := w.command("credential", cli, "run", "h[3-4]", "--document", "elsewhere").CombinedOutput()
		if text := string(out); err != nil || !strings.Contains(text, "h[3-4]") || !strings.Contains(text, "skipped") {
			w.t.Errorf("the client %q: got %v and this output, want both hosts skipped:\n%s", cli, err, out)
		}
	}
}
