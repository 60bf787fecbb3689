package patch

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/pkgtool"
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
	modules, advisories := "", pkgtest.AdvisoryXML(patchspec.Target{Name: "release", Arch: "sparc", Version: "10-1"}, "Critical", "CVE-2020-4", "")
	for _, stream := range []string{"1", "2"} {
		modules += fmt.Sprintf("---\ndocument: modulemd\nversion: 2\ndata: {name: node, stream: %q, version: 1, context: c, arch: noarch, summary: s, description: d,\n"+
			"  license: {module: [MIT]}, artifacts: {rpms: ['node-0:%[1]s.2-1.module.noarch']}}\n...\n", stream)
		advisories += pkgtest.AdvisoryXML(patchspec.Target{Name: "node", Arch: patchspec.NoArch, Version: stream + ".1-1.module"}, "Critical", "CVE-2021-"+stream,
			`<module name="node" stream="`+stream+`" version="1" context="c" arch="noarch"/>`)
	}
	h.write("/modules.yaml", modules)
	h.write("/updateinfo.xml", "<updates>"+advisories+"</updates>")
	h.write("/etc/dnf/modules.d/node.module", "[node]\nname=node\nstream=1\nprofiles=\nstate=enabled\n")
	h.sh("rpm -i built/noarch/twice-2*; modifyrepo_c modules.yaml srv/streams/repodata; modifyrepo_c --compress-type xz updateinfo.xml srv/streams/repodata")

	const lockFile = "/var/lib/dnf/rpmdb_lock.pid"
	h.write(lockFile, fmt.Sprint(os.Getpid()))
	waited := false
	h.Log = pkgtool.WriterFunc(func(b []byte) (int, error) {
		if strings.Contains(string(b), "already locked") {
			waited = os.Remove(h.Path(lockFile)) == nil
		}
		return len(b), nil
	})
	r, _ := h.run(Order{Operation: patchspec.Install}, "")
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
	r, _ := h.run(Order{Operation: patchspec.Install}, "")
	wantPart(t, r.Problem(), "whose own update is locked")
}

func TestDnfOldVersionStays(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, "ID=ol\nVERSION_ID=8.10\n", `
		host app 1-1; preun error("no")
		updates app 2-1; fix Critical CVE-2020-1`)
	r, _ := h.run(Order{Operation: patchspec.Install}, "")
	wantPart(t, r.Problem(), "app")
	wantPart(t, states(h.scan("")), "rpm -e --nopreun app-1-1.noarch")
	h.sh("rpm -e --nopreun app-1-1.noarch")
	same(t, "compliant", h.scan("").Compliant(), true)
}

func TestDnf5AndYumScripted(t *testing.T) {
	const yumCache = "/var/cache/fleet/yum"
	const specs = " app-1:2-1.x86_64 new-0:2-1.noarch"
	for _, c := range []struct{ program, osRelease, cache, cases string }{
		{"dnf5", "ID=fedora\nVERSION_ID=42\n", "/var/cache/fleet/dnf/updates-0123456789abcdef/repodata", `
			*--disableexcludes*) exit 2;;
			*repolist) printf 'repo id repo name\nupdates Updates\n';;
			*repoquery*) echo '` + pkgtest.SampleQuery + `';;
			*check-upgrade) printf 'Upgrades\napp.x86_64 1:2-1 updates\n'; exit 100;;
			*'list --obsoletes') printf 'Obsoleting packages\n` + pkgtest.SampleObsoletes + `';;
			*--assumeno*'upgrade` + specs + `') echo '` + pkgtest.Dnf5Table + `'; echo 'Operation aborted by the user.' >&2; exit 1;;`},
		{"yum", "ID=amzn\nVERSION_ID=2\n", yumCache + "/updates", `
			*repolist) printf 'repo id           repo name status\n!updates/2/x86_64 Updates        4\n';;
			*--disableexcludes=all*available) echo '` + pkgtest.SampleListing + `held.noarch 2-1 updates';;
			*available) echo '` + pkgtest.SampleListing + `';;
			*obsoletes) printf 'Obsoleting Packages\n` + pkgtest.SampleObsoletes + `';;
			*--assumeno*'update-to` + specs + `') echo '` + pkgtest.YumTable + `'; exit 1;;`},
	} {
		t.Run(c.program, func(t *testing.T) {
			h := newTestHost(t, c.osRelease, "sh")
			h.write("/rpm", "#!/bin/sh\ntest $1 != -qa || printf '"+pkgtest.SampleDatabase+"'\n")
			h.write("/tool", "#!/bin/sh\ncd "+h.Root+"\ncase \"$*\" in $(cat garbled)) echo what is this thing;;\n"+
				"*makecache*) mkdir -p ."+c.cache+"; cp mirror/* ."+c.cache+" || test -e ."+yumCache+"/updates/repomd.xml;;"+c.cases+"\n*) exit 2;; esac\n")
			h.sh("mkdir bin; touch garbled; cp rpm bin; cp tool bin/" + c.program)
			h.write("/mirror/repomd.xml", `<repomd><data type="updateinfo"><location href="repodata/u.xml.gz"/></data></repomd>`)
			advisories := ""
			for _, p := range []patchspec.Target{{Name: "app", Arch: "x86_64", Version: "1:2-1"}, {Name: "new", Arch: patchspec.NoArch, Version: "2-1"}, {Name: "held", Arch: patchspec.NoArch, Version: "2-1"}} {
				advisories += pkgtest.AdvisoryXML(p, "important", "CVE-2020-1", "")
			}
			h.write("/mirror/u.xml.gz", "<updates>"+advisories+"</updates>")
			r := h.scan("")
			same(t, "plan", planned(r), "upgrade app.x86_64 1-1 -> 1:2-1, install dep.noarch 1-1, install new.noarch 2-1, remove old.noarch 1-1")
			wantPart(t, states(r), "Missing held.noarch 1-1 -> 2-1 Security Important: held on this host")
			for _, pattern := range []string{"*repolist", "*excludes*", "*obsoletes"} {
				h.write("/garbled", pattern)
				wantUnknown(t, h.scan(""), "cannot parse")
			}
			same(t, "remove", os.RemoveAll(h.Path("/mirror")), nil)
			wantUnknown(t, h.scan(""), "cannot refresh")
		})
	}
}
