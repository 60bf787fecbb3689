package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/identity"
)

// On a host outside the quorum, if the credential's addresses are unreachable, commands
// automatically connect through the local agent.
func TestOrdinaryHost(t *testing.T) {
	w, f := startFleet(t, 4, 3)
	cred := f.Credential()
	cred.Addresses = []string{"127.0.0.1:1"}
	path := filepath.Join(t.TempDir(), "credential")
	if err := identity.SaveCredential(path, cred); err != nil {
		t.Fatal(err)
	}
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	host := newWorld(t)
	host.Now = time.Now
	socket := strings.Replace(w.vars["FLEET_SOCKET"], "node01", "node04", 1)
	host.vars = map[string]string{"FLEET_CREDENTIAL": path, "FLEET_SOCKET": socket}
	for args, want := range map[string]string{
		"run --all -- echo hello": "hello", "node ls": "node04", "quorum ls": "leader", "status": "3 of 3 voters reachable",
		"activation create --expires 1h --limit 1": "fleet1_",
	} {
		if err := os.WriteFile(path, before, 0o600); err != nil { // discard the learned addresses
			t.Fatal(err)
		}
		code := host.run(t, words(args)...)
		// Retry if a leader election is in progress.
		for deadline := time.Now().Add(time.Minute); code == cmdenv.ExitNoQuorum && time.Now().Before(deadline); {
			code = host.run(t, words(args)...)
		}
		if code != cmdenv.ExitDone || !strings.Contains(host.stdout.String(), want) {
			t.Errorf("%s: exit %d: %s%s", args, code, host.stdout.String(), host.stderr.String())
		}
	}
	// The voters' addresses are saved for the next connection.
	if kept, err := identity.LoadCredential(path); err != nil || len(kept.Addresses) != 4 {
		t.Errorf("addresses kept: %v, %v; want the voters' three and the old one", kept.Addresses, err)
	}

	if err := os.WriteFile(path, before, 0o600); err != nil {
		t.Fatal(err)
	}
	host.vars["FLEET_SOCKET"] = filepath.Join(t.TempDir(), "none")
	if code := host.run(t, "run", "--all", "--", "true"); code != cmdenv.ExitNoQuorum || strings.Contains(host.stderr.String(), "agent") {
		t.Errorf("without an agent: exit %d: %s", code, host.stderr.String())
	}
	host.vars["FLEET_SOCKET"] = socket
	for _, n := range f.Nodes()[:3] {
		if err := n.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if code := host.run(t, "node", "ls", "--timeout", "5s"); code != cmdenv.ExitNoQuorum ||
		!strings.Contains(host.stderr.String(), "through this host's agent: this host cannot reach any voter") {
		t.Errorf("with the quorum gone: exit %d: %s", code, host.stderr.String())
	}
}
