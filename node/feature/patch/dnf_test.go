package patch

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// lockPlugin hides a version as versionlock does: from transactions and check-update, but
// not from repoquery.
const lockPlugin = `import dnf
class Lock(dnf.Plugin):
    name = "versionlock"
    def sack(self):
        if self.cli.demands.plugin_filtering_enabled or self.cli.demands.resolving:
            self.base.sack.add_excludes(self.base.sack.query().filter(name="locked", version="3"))
`

// One installation under Oracle's default baseline, with what only dnf has: install-only
// kernels, version locks, modules, and duplicates from an interrupted upgrade.
func TestDnfEnterpriseHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, "ID=ol\nVERSION_ID=8.10\n", `
		host kernel 1-1
		host kernel 2-1
		updates kernel 3-1; fix Critical CVE-2020-1
		host twice 1-1
		pruned twice 2-1
		host locked 1-1
		updates locked 2-1; fix Critical CVE-2020-2
		updates locked 3-1; fix Critical CVE-2020-3
		host node 1.0-1.module
		streams node 1.2-1.module
		streams node 2.2-1.module`)
	h.write("/plugins/versionlock.py", lockPlugin)
	modules, advisories := "", advisoryXML(Target{Name: "release", Arch: "sparc", Version: "10-1"}, "Critical", "CVE-2020-4", "")
	for _, stream := range []string{"1", "2"} {
		modules += fmt.Sprintf("---\ndocument: modulemd\nversion: 2\ndata: {name: node, stream: %q, version: 1, context: c, arch: noarch, summary: s, description: d,\n"+
			"  license: {module: [MIT]}, artifacts: {rpms: ['node-0:%[1]s.2-1.module.noarch']}}\n...\n", stream)
		advisories += advisoryXML(Target{Name: "node", Arch: NoArch, Version: stream + ".1-1.module"}, "Critical", "CVE-2021-"+stream,
			`<module name="node" stream="`+stream+`" version="1" context="c" arch="noarch"/>`)
	}
	h.write("/modules.yaml", modules)
	h.write("/updateinfo.xml", "<updates>"+advisories+"</updates>")
	h.write("/etc/dnf/modules.d/node.module", "[node]\nname=node\nstream=1\nprofiles=\nstate=enabled\n")
	h.sh("rpm -i built/noarch/twice-2*; modifyrepo_c modules.yaml srv/streams/repodata; modifyrepo_c --compress-type xz updateinfo.xml srv/streams/repodata")

	const lockFile = "/var/lib/dnf/rpmdb_lock.pid"
	h.write(lockFile, fmt.Sprint(os.Getpid()))
	waited := false
	h.Log = WriterFunc(func(b []byte) (int, error) {
		if strings.Contains(string(b), "already locked") {
			waited = os.Remove(h.Path(lockFile)) == nil
		}
		return len(b), nil
	})
	r, _ := h.run(Order{Operation: Install}, "")
	same(t, "problem", r.Problem(), "")
	same(t, "waited for the lock", waited, true)
	h.lines(planned(r), ", ", "install kernel 3-1\nremove kernel 1-1\nupgrade locked 1-1 -> 2-1\nupgrade node 1.0-1.module -> 1.2-1.module")
	h.lines(h.sh(rpmList+" | sort"), "\n", "kernel 2-1\nkernel 3-1\nlocked 2-1\nnode 1.2-1.module\nrelease.native 9-1\ntwice 2-1")
	h.lines(states(r), " | ", "Missing locked 2-1 -> 3-1 Security Critical: held on this host")
}

func TestDnfAmazonRelease(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, "ID=amzn\nVERSION_ID=2023\n", "host,9 app 1-1; fix low CVE-2020-1\nlatest app 2-1; fix medium CVE-2020-2")
	h.sh("rm etc/yum.repos.d/*; mv srv/latest srv/later")
	h.repo("amazonlinux", "$releasever", "")
	const rules = "ApprovalRules: [{Severity: Medium}]\n"
	wantOwnRelease := func(why string) {
		r := h.scan(rules)
		same(t, why, r.Problem()+states(r), "")
		wantPart(t, fmt.Sprint(r.Notes), why)
	}
	wantOwnRelease(`the mirror has no release "latest"`)
	h.sh("mv srv/later srv/latest")
	same(t, "latest", states(h.scan(rules)), "Missing app.noarch 1-1 -> 2-1 Security Medium")
	h.write("/etc/dnf/vars/releasever", "9\n")
	wantOwnRelease("pinned to 9")
}

func TestDnfLockedDependent(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, "ID=ol\nVERSION_ID=8.10\n", `
		host base 1-1
		host locked 1-1; Requires: base = 1
		updates base 3-1; fix Critical CVE-2020-1
		updates locked 3-1; Requires: base = 3; fix Critical CVE-2020-1`)
	h.write("/plugins/versionlock.py", lockPlugin)
	r, _ := h.run(Order{Operation: Install}, "")
	wantPart(t, r.Problem(), "whose own update is locked")
}

func TestDnfOldVersionStays(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, "ID=ol\nVERSION_ID=8.10\n", `
		host app 1-1; preun error("no")
		updates app 2-1; fix Critical CVE-2020-1`)
	r, _ := h.run(Order{Operation: Install}, "")
	wantPart(t, r.Problem(), "app")
	wantPart(t, states(h.scan("")), "rpm -e --nopreun app-1-1.noarch")
	h.sh("rpm -e --nopreun app-1-1.noarch")
	same(t, "compliant", h.scan("").Compliant(), true)
}
