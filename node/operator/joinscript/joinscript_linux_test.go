package joinscript

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// fakeFleet finds no quorum the first time.
const fakeFleet = `#!/bin/sh
[ -e tried ] || { touch tried; exit 3; }
grep -q ^fleet1_ && echo "ran: $*"
`

// fakeTools replaces the script's tools. curl gives each of $ANSWERS in turn, and repeats the last.
const fakeTools = `
id() { echo 0; }
uname() { echo "Linux $MACHINE"; }
command() { [ "$2" != fleet ]; }
sleep() { ANSWERS=${ANSWERS#* }; }
curl() {
  case ${ANSWERS%% *} in
    down) return 7 ;;
    good) printf %s "$BINARY" >"$file"; echo 200 ;;
    damaged) echo x >"$file"; echo 200 ;;
    *) echo "${ANSWERS%% *}" ;;
  esac
}
`

func TestScript(t *testing.T) {
	const joined = "ran: join --token-file - --node-name web1\n"
	token := identity.JoinToken{Activation: "6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b", Addresses: []string{"[::1]:7790"}}
	binaries := Binaries{"linux/amd64": fleet.Sum(nil), "linux/arm64": fleet.Sum([]byte(fakeFleet))}

	for _, tc := range []struct {
		name, machine, answers string
		lifetime               time.Duration
		want                   string
	}{
		{"retries", "aarch64", "down 503 404 damaged good", time.Hour, joined},
		{"wrong digest", "x86_64", "good 403", time.Hour, "has the wrong SHA-256"},
		{"revoked", "aarch64", "403", time.Hour, "was revoked"},
		{"expired", "aarch64", "down", -time.Hour, "has expired"},
		{"binary is gone", "aarch64", "404", time.Hour, "no longer has"},
		{"other architecture", "riscv64", "good", time.Hour, "no binary for Linux riscv64"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			script, err := Render(token, time.Now().Add(tc.lifetime), binaries)
			testcheck.NoError(t, err)
			before, after, found := strings.Cut(script, "target=/usr/bin/fleet")
			if !found {
				t.Fatal("cannot redirect the installation")
			}

			shell := exec.Command("sh", "-xs", "--", "--node-name", "web1")
			shell.Dir = t.TempDir()
			shell.Env = append(os.Environ(), "MACHINE="+tc.machine, "ANSWERS="+tc.answers, "BINARY="+fakeFleet)
			shell.Stdin = strings.NewReader(fakeTools + before + "target=./fleet" + after)
			output, err := shell.CombinedOutput()

			shouldJoin := tc.want == joined
			if (err == nil) != shouldJoin || !strings.Contains(string(output), tc.want) {
				t.Errorf("got %v, want %q in:\n%s", err, tc.want, output)
			}
			if strings.Contains(string(output), token.Encode()) {
				t.Error("the trace has the token")
			}

			left, err := filepath.Glob(filepath.Join(shell.Dir, "fleet*"))
			testcheck.NoError(t, err)
			if !shouldJoin && len(left) > 0 {
				t.Errorf("the script left %v", left)
			}
		})
	}
}
