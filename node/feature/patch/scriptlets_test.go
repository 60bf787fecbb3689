package patch

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestRPMFailedScript(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			host my-app 1-1
			updates my-app 1:2-1; post error("no"); fix Low CVE-2020-1
			host web 1-1
			updates web 2-1; fix Low CVE-2020-2`)
		h.write(RebootRequired, "")
		r, restart := h.run(Order{Operation: Install, Reboot: true, Restarts: true}, anySecurity)
		same(t, "problem", r.Problem(), "my-app.noarch: its installation script failed; reinstall the package")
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
	o := Order{Operation: Install, Command: "cut"}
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
	r, _ := h.run(Order{Operation: Install}, anySecurity)
	same(t, "problem", r.Problem(), name+".noarch: its installation script failed; reinstall the package")
}

// dnf5 before 5.3 cuts its lines at 80 columns. The lines are those of dnf5 5.4.
func TestFailedScriptletsOfDnf5(t *testing.T) {
	for _, reports := range [][]string{
		{"Non-critical error in %posttrans scriptlet: NAME-1:2-1.noarch", "[RPM] %posttrans(NAME-1:2-1.noarch) scriptlet failed, exit status 1"},
		{"Non-critical error in %posttrans scriptlet: NAME-1:2-1.noarch", `[RPM] lua script failed: [string "%posttrans(NAME-1:2-1.noarch)"]:1: no`},
		{"Error in post-transaction scriptlet: NAME-1:2-1.noarch return code 1"}, // dnf5 5.1
	} {
		for length := 1; length < 80; length++ {
			name, output := strings.Repeat("n", length), ">>> Running %posttrans scriptlet: good-0:1-1.noarch\n>>> Error in %postun scriptlet: old-0:1-1.noarch\n"
			for _, line := range reports {
				output += fmt.Sprintf(">>> %-76.76s\n", strings.Replace(line, "NAME", name, 1))
			}
			if got := FailedScriptlets(output); len(got) != 1 || got[0] == "" || !strings.HasPrefix(name+"-2-1.noarch", got[0]) {
				t.Errorf("got %q from\n%s", got, output)
			}
		}
	}
}

func FuzzFailedScriptlets(f *testing.F) {
	f.Add(">>> [RPM] %posttrans(a-1:2-1.noarch) scriptlet fa\nwarning: %post(b-1-1.noarch) scriptlet failed, exit status 1\n")
	f.Fuzz(func(t *testing.T, output string) {
		if labels := FailedScriptlets(output); len(labels) > 0 && !strings.Contains(output, "post") {
			t.Errorf("%q from %q", labels, output)
		}
	})
}
