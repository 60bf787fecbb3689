package patch

import (
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

func TestRPMFailedScript(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			host my-app 1-1
			updates my-app 1:2-1; post error("no"); fix Low CVE-2020-1
			host web 1-1
			updates web 2-1; fix Low CVE-2020-2`)
		h.write(pkgmanager.RebootRequired, "")
		r, restart := h.run(Order{Operation: patchspec.Install, Reboot: true, Restarts: true}, anySecurity)
		wantPart(t, r.Problem(), "my-app.noarch: its installation script failed (its output: ")
		wantPart(t, r.Problem(), "no); reinstall the package")
		if restart || len(r.Changes) != 2 || r.Changes[0].Result() != "Failed" || r.Changes[1].Result() != "Success" {
			t.Errorf("reboot %v, record %+v", restart, r.Changes)
		}
	})
}

// After a power cut, rpm lists a package whose scripts never ran like any other.
func TestRPMInterrupted(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, suseLinux, "host app 1-1\nupdates app 2-1; fix Low CVE-2020-1")
	r := h.scan(anySecurity)
	o := Order{Operation: patchspec.Install, Command: "cut"}
	s := Saved{Open: &Run{Order: o, Ready: true, Tried: r.Patches, Plan: r.Plan, Before: []string{"app.noarch 1-1", "release." + h.arch + " 9-1"}}}
	if err := s.save(h.Path("/state")); err != nil {
		t.Fatal(err)
	}
	h.sh("rpm -U --noscripts srv/updates/app*.rpm")
	r, _ = h.run(o, anySecurity)
	same(t, "problem", r.Problem(), "app.noarch: the transaction was interrupted, so its scripts may not have run; reinstall the package")
	same(t, "compliant at the next scan", h.scan(anySecurity).Compliant(), false)
	h.sh("sleep 1; rpm --reinstall srv/updates/app*.rpm") // installation times are whole seconds
	same(t, "compliant after reinstalling", h.scan(anySecurity).Compliant(), true)
}

// Lua cuts the name of a script at 60 bytes.
func TestRPMFailedScriptOfLongName(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const name = "a-package-with-a-name-that-is-longer-than-any-line-of-output-has-room-for"
	h := newRPMHost(t, rockyLinux, "host "+name+" 1-1\nupdates "+name+` 2-1; post error("no"); fix Low CVE-2020-1`)
	r, _ := h.run(Order{Operation: patchspec.Install}, anySecurity)
	same(t, "problem", r.Problem(), name+".noarch: its installation script failed; reinstall the package")
}
