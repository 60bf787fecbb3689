package joinscript

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

const (
	servedBinary = "#!/bin/sh\necho joined\n"

	// hostTools makes the script see a new host, on which it need not wait.
	hostTools = `
id() { echo 0; }
uname() { echo "Linux x86_64"; }
command() { [ "$2" != fleet ]; }
sleep() { :; }
`
)

func sendBinary(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, servedBinary) }

func sendStatus(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

// failingFirst answers a number of requests with a status, and the later ones with the binary.
func failingFirst(requests int32, code int) http.HandlerFunc {
	var seen atomic.Int32
	return func(w http.ResponseWriter, r *http.Request) {
		if seen.Add(1) <= requests {
			w.WriteHeader(code)
			return
		}
		sendBinary(w, r)
	}
}

// scriptFor starts a server for each voter, and returns a script that installs ./fleet from them.
func scriptFor(t *testing.T, voters ...http.HandlerFunc) string {
	t.Helper()
	if _, err := exec.LookPath("curl"); err != nil && os.Getenv("FLEET_REQUIRE_TOOLS") == "" {
		t.Skip(err)
	}

	token := identity.JoinToken{Activation: "6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b"}
	for _, voter := range voters {
		server := httptest.NewTLSServer(voter)
		t.Cleanup(server.Close)
		token.Addresses = append(token.Addresses, server.Listener.Addr().String())
	}

	script, err := Render(token, time.Now().Add(time.Hour), Binaries{"linux/amd64": fleet.Sum([]byte(servedBinary))})
	testcheck.NoError(t, err)
	return replaced(t, script, "target=/usr/bin/fleet", "target=./fleet")
}

func replaced(t *testing.T, script, old, replacement string) string {
	t.Helper()
	if !strings.Contains(script, old) {
		t.Fatalf("the script has no %q to replace", old)
	}
	return strings.Replace(script, old, replacement, 1)
}

// wantJoin runs a script with the real curl, and returns its output.
func wantJoin(t *testing.T, shellName, script string) string {
	t.Helper()
	shell := exec.CommandContext(t.Context(), shellName)
	shell.Dir = t.TempDir()
	shell.Stdin = strings.NewReader(hostTools + script)
	output, err := shell.CombinedOutput()
	if err != nil || !strings.HasSuffix(string(output), "joined\n") {
		t.Fatalf("got %v, want a join:\n%s", err, output)
	}

	files, err := filepath.Glob(filepath.Join(shell.Dir, "*"))
	testcheck.NoError(t, err)
	if len(files) != 1 {
		t.Errorf("the script left %v, want only the binary", files)
	}
	return string(output)
}

// Anyone on the path can answer in place of a voter, so a refusal does not end the script.
func TestForgedRefusalDoesNotEndTheScript(t *testing.T) {
	t.Run("once, for the only voter", func(t *testing.T) {
		wantJoin(t, "sh", scriptFor(t, failingFirst(1, http.StatusForbidden)))
	})
	t.Run("always, for the first voter", func(t *testing.T) {
		wantJoin(t, "sh", scriptFor(t, sendStatus(http.StatusForbidden), sendBinary, sendBinary))
	})
	t.Run("always, while the others have no quorum", func(t *testing.T) {
		busy := http.StatusServiceUnavailable
		script := scriptFor(t, sendStatus(http.StatusForbidden), sendStatus(busy), failingFirst(3, busy))

		// The outage lasts longer than the script would wait for a majority that refuses.
		wantJoin(t, "sh", replaced(t, script, "max_refused_rounds=30", "max_refused_rounds=2"))
	})
}

// A voter sends far more than a binary, and announces no length. The script stops at its limit in
// each shell, although they count in different units, and continues with the next voter.
func TestDownloadIsLimited(t *testing.T) {
	flood := func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 8<<20)) }
	script := scriptFor(t, flood, sendBinary)
	script = replaced(t, script, "max_size=536870912", "max_size=1048576")
	const measure = `curl() { code=0; env curl "$@" || code=$?; echo "wrote $(wc -c <"$file") bytes" >&2; return $code; }` + "\n"

	for _, shell := range []string{"sh", "bash"} {
		output := wantJoin(t, shell, measure+script)

		for _, want := range []string{"wrote 1048576 bytes", "is too large"} {
			if !strings.Contains(output, want) {
				t.Errorf("%s: got %q, want %q in it", shell, output, want)
			}
		}
	}
}
