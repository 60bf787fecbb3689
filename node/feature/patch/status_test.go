package patch

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestLastStep(t *testing.T) {
	for output, want := range map[string]string{
		"Setting up db (2) ...\nInstalling new version of config file /etc/db ...\nRemoving obsolete conffile /etc/x ...\nUpdating certificates\n": "Setting up db",
		"  Upgrading        : db-2-1.noarch   1/2\n": "Upgrading : db-2-1.noarch",
		"  Running scriptlet: db-2-1.noarch   1/2\n": "Running scriptlet: db-2-1.noarch",
		"[3/4] Upgrading db-0:2-1.noarch 100%\n":     "Upgrading db-0:2-1.noarch",
		"( 1/12) Installing: db-2-1.noarch [..\n":    "Installing: db-2-1.noarch",
		"Reading package lists...\n":                 "",
	} {
		same(t, output, LastStep(output), want)
	}
}

// The checks that a cancelled installation skipped stay due.
func TestChecksOutlastCancellation(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "db 1")
	h.security("db 2")
	h.write("/systemctl", `cat "${0%/*}/unit-$1"`)
	h.program("sh", h.Path("/systemctl"))
	h.sh("mv usr/local/bin/sh usr/local/bin/systemctl; echo db.service >unit-list-units")
	service := func(state string) {
		h.write("/unit-show", fmt.Sprintf("Id=db.service\nActiveState=%s\nSubState=%[1]s\n", state))
	}
	trouble := func() string {
		h.scan("")
		s, err := Load(h.Path("/state"))
		testcheck.NoError(t, err)
		return s.Trouble
	}
	service("active")
	ctx, cancel := context.WithCancelCause(t.Context())
	h.Log = WriterFunc(func(b []byte) (int, error) {
		if strings.Contains(string(b), "Setting up") {
			cancel(errStopped)
		}
		return len(b), nil
	})
	r, _ := work(ctx, h.Tools, h.agent, Order{Operation: Install, Command: "c", Dir: h.Path("/state"), Health: []string{"test ! -e " + h.Path("/sick")}})
	same(t, "result", r.Problem(), errStopped.Error())

	service("failed")
	h.write("/sick", "")
	same(t, "unhealthy", trouble(), "the health check of the last installation still fails: sh: exit code 1")
	h.sh("rm sick")
	same(t, "dead service", trouble(), ServicesDown+"db.service (failed)")
	service("active")
	same(t, "repaired", trouble(), "")
}
