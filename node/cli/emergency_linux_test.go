package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/protocol/sessionwire"
	"fleet/node/transport"
)

func TestEmergencyWithoutVoters(t *testing.T) {
	_, f := startFleet(t, 2, 1)
	voter, host := f.Nodes()[0], f.Nodes()[1]
	voterKey, err := identity.LoadKey(voter.File("keys/quorum.key"))
	if err != nil {
		t.Fatal(err)
	}
	if err := voter.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	w := newWorld(t) // no credential and no local agent
	w.vars["FLEET_SOCKET"] = filepath.Join(t.TempDir(), "none")
	for name, key := range map[string]identity.PrivateKey{"voter": voterKey, "operator": f.Credential().Key} {
		conn, err := transport.DialEmergency(t.Context(), nil, host.Address(), host.Fleet(), "")
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := sessionwire.EnterEmergency(conn, key, nil, "root", ""); fleet.KindOf(err) != fleet.Denied {
			t.Errorf("%s's key: %v, want a denial", name, err)
		}
		_ = conn.Close()
	}
	args := []string{"exec", host.Address(), "--root-key", f.RootKeyFile(), "--", "sh", "-c", "exit 3"}
	if code := w.run(t, args...); code != 3 || !strings.Contains(w.stderr.String(), string(host.ID())) {
		t.Errorf("root key: exit code %d, want 3 and the host's ID: %s", code, &w.stderr)
	}
	// Close the emergency listener, as an agent does when it stops.
	_ = host.Listener(transport.Emergency).Close()
	if code := w.run(t, args...); code != cmdenv.ExitSession || !strings.Contains(w.stderr.String(), "is not accepting emergency sessions") {
		t.Errorf("stopping agent: exit code %d: %s", code, &w.stderr)
	}
}
