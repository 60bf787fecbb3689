package setup

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// A newer release wrote the data directory, so nothing tells whether this host is a voter.
func TestUnreadableDataStopsARemoval(t *testing.T) {
	dataDir, file := t.TempDir(), filepath.Join(t.TempDir(), "fleet.yaml")
	testcheck.NoError(t, os.WriteFile(filepath.Join(dataDir, "FORMAT"), []byte("999\n"), 0o600))
	testcheck.NoError(t, os.WriteFile(file, []byte("version: 1\ndata-dir: "+dataDir+"\n"), 0o600))
	sources := config.Sources{File: file, Getenv: func(string) string { return "" }}

	const purge = true
	r, err := PlanRemoval(t.Context(), nil, sources, purge)

	if fleet.KindOf(err) != fleet.Corrupt {
		t.Errorf("got the plan %+v and %v, want an error about the data directory", r, err)
	}
}

// An agent answers on the socket. A removal can stop it only if it is the service's.
func TestAgentOutsideTheServiceStopsARemoval(t *testing.T) {
	socket := fakeAgent(t)

	for serviceRuns, wantRefused := range map[bool]bool{true: false, false: true} {
		r := Removal{Status: service.Status{Running: serviceRuns}, socket: socket}

		const force = true
		err := r.Check(t.Context(), force)

		if (err != nil) != wantRefused {
			t.Errorf("the service runs is %t: got %v, want refused to be %t", serviceRuns, err, wantRefused)
		}
	}
}

// fakeAgent returns a socket that answers every request with an empty status.
func fakeAgent(t *testing.T) (socket string) {
	if runtime.GOOS == "windows" {
		t.Skip("the agent listens on a named pipe")
	}
	t.Chdir(t.TempDir()) // the full path could be too long for a socket
	listener, err := net.Listen("unix", "agent.sock")
	testcheck.NoError(t, err)

	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "{}") }))
	server.Listener.Close()
	server.Listener = listener
	server.Start()
	t.Cleanup(server.Close)
	return "agent.sock"
}

// A purge must not report success while the configuration is still there.
func TestPurgeReportsAConfigurationThatStays(t *testing.T) {
	// Not even root can remove a directory that has entries.
	stuck := filepath.Join(t.TempDir(), "fleet.yaml")
	testcheck.NoError(t, os.MkdirAll(filepath.Join(stuck, "entry"), 0o700))
	r := Removal{Config: stuck}

	if err := r.Apply(t.Context()); err == nil {
		t.Error("the purge succeeded, want an error")
	}
}

// The disk with the data directory is unmounted after the plan was made. The host's keys are still
// on it, so the purge has failed.
func TestPurgeReportsDataThatItCannotReach(t *testing.T) {
	r := Removal{Data: filepath.Join(t.TempDir(), "unmounted")}

	if err := r.Apply(t.Context()); err == nil {
		t.Error("the purge succeeded, want an error")
	}
}

// The data directory is a link that the user made. A purge removes fleet's files, but not the link.
func TestPurgeKeepsALinkToTheData(t *testing.T) {
	target, link := t.TempDir(), filepath.Join(t.TempDir(), "data")
	testcheck.NoError(t, os.WriteFile(filepath.Join(target, "FORMAT"), nil, 0o600))
	if err := os.Symlink(target, link); err != nil {
		t.Skipf("cannot create a link: %v", err)
	}
	r := Removal{Data: link}

	testcheck.NoError(t, r.Apply(t.Context()))

	if left, err := os.ReadDir(link); err != nil || len(left) > 0 {
		t.Errorf("behind the link: got %v and %v, want an empty directory", left, err)
	}
}
