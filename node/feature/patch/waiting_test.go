package patch

import (
	"os"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/spec/patchspec"
)

// lockedAptGet fails as apt does while another program has dpkg's lock, until the file "locked" is gone.
const lockedAptGet = `#!/bin/sh
if [ -e "${0%/*}/locked" ]; then echo 'E: Could not get lock /var/lib/dpkg/lock-frontend' >&2; exit 100; fi
exec "$0.real" "$@"
`

// While an installation waits for another program, the host tells the leader why.
func TestWaitForThePackageManagerIsExplained(t *testing.T) {
	t.Parallel()
	h := newUpdatedServiceHost(t)
	h.write("/apt-get", lockedAptGet)
	h.sh("cd usr/local/bin; mv apt-get apt-get.real; cp ../../../apt-get .; touch locked")

	done := make(chan *patchspec.Report, 1)
	go func() { done <- h.install(Order{}) }()
	for !strings.Contains(h.leaderSees().Waiting, "package manager's lock") {
		if len(done) > 0 || !sleep.For(t.Context(), 20*time.Millisecond) {
			t.Fatalf("the installation ended without a reported wait: %q", (<-done).Problem())
		}
	}
	same(t, "unlock", os.Remove(h.Path("/usr/local/bin/locked")), nil)

	same(t, "problem", (<-done).Problem(), "")
	same(t, "wait afterward", h.leaderSees().Waiting, "")
}
