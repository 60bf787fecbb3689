package patch

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// The checks that a cancelled installation skipped stay due.
// Every reader sees the saved state and the reason, so only the command's own report quotes a script.
func TestScriptOutputIsNotSaved(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "db 1")
	h.security("db 2")

	r, _ := work(t.Context(), h.Tools, h.agent, Order{
		Operation: patchspec.Install, Command: "c", Dir: h.Path("/state"),
		Before: []string{"echo hunter$((1+1)) >&2; false"}, After: []string{"echo hunter$((1+2)) >&2; false"},
	})

	wantPart(t, r.Problem(), "the --before script failed")
	wantPart(t, strings.Join(r.Notes, "\n"), "the --before script printed: hunter2\nthe --after script printed: hunter3")
	saved, err := os.ReadFile(statePath(h.Path("/state")))
	testcheck.NoError(t, err)
	if public := r.Problem() + string(saved); strings.Contains(public, "hunter2") || strings.Contains(public, "hunter3") {
		t.Errorf("the output of a script is in %s", public)
	}
}

func TestChecksOutlastCancellation(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "db 1")
	h.security("db 2")
	h.write("/systemctl", fakeSystemctl)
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
	h.Log = pkgtool.WriterFunc(func(b []byte) (int, error) {
		if strings.Contains(string(b), "Setting up") {
			cancel(errStopped)
		}
		return len(b), nil
	})
	r, _ := work(ctx, h.Tools, h.agent, Order{Operation: patchspec.Install, Command: "c", Dir: h.Path("/state"), Health: []string{"test ! -e " + h.Path("/sick")}})
	same(t, "result", r.Problem(), errStopped.Error())

	service("failed")
	h.write("/sick", "")
	same(t, "unhealthy", trouble(), "the health check of the last installation still fails: sh: exit code 1")
	h.sh("rm sick")
	same(t, "dead service", trouble(), patchspec.ServicesDown+"db.service (failed)")
	service("active")
	same(t, "repaired", trouble(), "")
}
