package cli

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/sessioncmd"
	"fleet/node/fleet"
	"fleet/node/operator/credentials"
)

// TestUnreadableCredential checks the error for a credential that the user lacks permission to read.
func TestUnreadableCredential(t *testing.T) {
	if runtime.GOOS == "windows" || os.Geteuid() == 0 {
		t.Skip("file permissions are not enforced for this user")
	}
	file := filepath.Join(t.TempDir(), "credential")
	if err := os.WriteFile(file, nil, 0); err != nil {
		t.Fatal(err)
	}
	newWorld(t).check(t, 4, `^$`, `cannot read credential .*: permission denied\nhint: +create your own with "fleet login"`, "whoami", "--credential", file)
}

// The known_hosts file in the credential directory must not be listed as a context.
func TestKnownHostsIsNotAContext(t *testing.T) {
	w := newWorld(t)
	known, err := sessioncmd.KnownHosts(w.Env)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Dir(known), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(known, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if all, err := w.Store().Contexts(); err != nil || len(all) > 0 {
		t.Errorf("fleets: %q, %v; want none", all, err)
	}
}

// A Go program connects with the credential directory that the CLI uses.
func TestConnectByContext(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	if code := w.run(t, "login", "--key-file", w.Getenv("FLEET_CREDENTIAL"), "--context", "acme"); code != cmdenv.ExitDone {
		t.Fatalf("exit %d: %s", code, w.stderr.String())
	}
	for name, found := range map[string]bool{"": true, "acme": true, "other": false} {
		api, err := credentials.Connect(t.Context(), w.Store(), name)
		if err == nil {
			err = api.Call(t.Context(), "GetCallerIdentity", fleet.GetCallerIdentityRequest{}, nil)
			api.Close()
		}
		if found && err != nil || !found && fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("context %q: %v", name, err)
		}
	}
}
