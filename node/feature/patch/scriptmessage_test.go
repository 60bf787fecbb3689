package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// wantMessages checks that the reason of each failed patch has its own message and no other. messages has
// those of all scripts, by the name of their package.
func wantMessages(t *testing.T, r *patchspec.Report, failed int, messages map[string]string) {
	t.Helper()
	same(t, "failed patches", len(r.Of(patchspec.Failed)), failed)
	for _, p := range r.Of(patchspec.Failed) {
		name, _ := patchspec.SplitID(p.Name)
		for owner, message := range messages {
			if want := owner == name; strings.Contains(p.Reason, message) != want {
				t.Errorf("%s: got the reason %q; want it to contain %q: %t", name, p.Reason, message, want)
			}
		}
	}
}

// Each failed maintainer script's own output is in its patch's reason, and not that of another package.
func TestDebScriptMessageIsInReason(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "chatty 1", "db 1", "quiet 1", "web 1")
	h.security(
		"chatty 2; Postinst: echo only a warning >&2",
		"db 2; Postinst: echo table is locked >&2 && exit 1",
		"quiet 2; Postinst: exit 1",
		"web 2; Postinst: echo port 80 is in use && exit 1")

	r, _ := h.run(Order{Operation: patchspec.Install}, "")

	wantMessages(t, r, 3, map[string]string{"chatty": "only a warning", "db": "table is locked", "web": "port 80 is in use"})
	wantPart(t, r.Problem(), "table is locked")
}

// The same applies to rpm's shell and Lua scriptlets, before and after a package is unpacked.
func TestRPMScriptMessageIsInReason(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			host shell 1-1; Provides: /bin/sh
			host db 1-1
			updates db 1:2-1; post sh echo table is locked >&2 && exit 1; fix Low CVE-2020-1
			host db-tools 1-1
			updates db-tools 2-1; post error("no license"); fix Low CVE-2020-2
			host quiet 1-1
			updates quiet 2-1; post sh exit 1; fix Low CVE-2020-3
			host web 1-1
			updates web 2-1; pre sh echo port 80 is in use && exit 1; fix Low CVE-2020-4`)
		h.sh("mkdir -p var/tmp; cp -L --parents /bin/sh $(ldd /bin/sh | grep -o '/[^ ]*') .")

		r, _ := h.run(Order{Operation: patchspec.Install}, anySecurity)

		wantMessages(t, r, 4, map[string]string{"db": "table is locked", "db-tools": "no license", "web": "port 80 is in use"})
	})
}
