//go:build lab && linux

package lab_test

import (
	_ "embed"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

//go:embed testdata/rpms.sh
var rpmsScript string

// TestPatchDnf patches an rpm-based host with the real dnf, from a test repository with advisories.
func TestPatchDnf(t *testing.T) {
	t.Parallel()
	lab.Require(t, "dnf", "rpmbuild", "createrepo_c")
	l := lab.New(t, lab.Options{Hosts: 2, Names: []string{"desk", "host1"}, Systemd: true, Disk: 256 << 20})
	p := &patches{t: t, lab: l, desk: l.Hosts()[0], hosts: l.Hosts()[1:]}
	h := p.hosts[0]
	h.WriteFile("/root/rpms.sh", rpmsScript)
	h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "/root/rpms.sh", "base").OK()
	h.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	h.CopyTo(p.desk, credential)
	h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "/root/rpms.sh", "updates").OK()

	// The scan must match dnf's own list of updates and advisories.
	scan := p.do(0, "scan", "host1")
	p.same("offered", scan.states("host1"), map[string]string{
		"critical": "Missing", "secure": "Missing", "fresh": "InstalledOther", "mended": "Missing", "plain": "InstalledOther", "rejected": "Missing",
		"held": "Missing", "script": "Missing", "needs": "Missing", "asks": "Missing",
	})
	p.compareUpdates(h, `dnf -q repoquery --upgrades --disableexcludes=all --qf '%{name} %{version}-%{release}'`)
	var severe []string
	for _, one := range scan.Nodes[0].Report.Patches {
		if one.Classification == "Security" {
			severe = append(severe, strings.Join([]string{one.IDs[0], one.Severity + "/Sec.", strings.TrimSuffix(one.Name, ".noarch") + "-" + one.Offered + ".noarch"}, " "))
		}
	}
	slices.Sort(severe)
	var listed []string
	for line := range strings.Lines(h.Sh("dnf -q updateinfo list --updates --security --disableexcludes=all").OK().Stdout) {
		listed = append(listed, strings.Join(strings.Fields(line), " "))
	}
	slices.Sort(listed)
	if !slices.Equal(severe, listed) {
		t.Errorf("security:\n%s\ndnf says\n%s", strings.Join(severe, "\n"), strings.Join(listed, "\n"))
	}

	p.desk.WriteFile("/root/mine.yaml", "kind: baseline\nOperatingSystem: ROCKY_LINUX\nDefaultBaseline: true\nApprovalRules: [{Classification: Security}]\nRejectedPatches: [lab-rejected]\n")
	p.desk.Fleet("baseline", "put", "/root/mine.yaml").OK()
	p.same("installed", p.do(2, "install", "host1", "--watch", "2s", "--yes").states("host1"), map[string]string{
		"held": "Missing", "needs": "Failed", "script": "Failed", "rejected": "InstalledOther", "plain": "InstalledOther", "mended": "InstalledOther",
	})
	h.Sh("rpm -q lab-critical lab-secure lab-fresh lab-asks | grep -c 1.1-1").OK().Has("^4\n$")
	h.Sh("grep -q 'by hand' /etc/lab-asks.conf && test -e /etc/lab-asks.conf.rpmnew").OK()
}

// One rpm scriptlet fails, and another is interrupted by a power cut.
func TestPatchDnfScripts(t *testing.T) {
	t.Parallel()
	lab.Require(t, "dnf", "rpmbuild", "createrepo_c")
	p := newPatches(t, 2, 1)
	h := p.hosts[1]
	h.WriteFile("/root/rpms.sh", rpmsScript)
	h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-ec", `set -- base; . ./rpms.sh
rpm_ lab-script 2 %%post 'exit 1'
rpm_ lab-plain 2 %%post '[ -e /root/cut ] || { touch /root/cut; sync; systemctl reboot -ff; }'
createrepo_c -q $repo`).OK()
	p.same("script failed", p.do(2, "install", "host2", "--only", "lab-script", "--watch", "1s", "--yes").states("host2"), map[string]string{"script": "Failed", "plain": "InstalledOther"})
	h.Sh("rpm -e lab-script").OK()
	p.same("interrupted", p.do(2, "install", "host2", "--only", "lab-plain", "--watch", "1s", "--yes").states("host2"), map[string]string{"plain": "Failed"})
	h.Sh("dnf -y reinstall lab-plain").OK()
	p.same("reinstalled", p.do(0, "install", "host2", "--only", "lab-plain", "--watch", "1s", "--yes").states("host2"), map[string]string{})
}
