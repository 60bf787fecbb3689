package patch

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgmanager/pkgtest"
)

const (
	rpmList     = `rpm -qa --qf '%{NAME}.%{ARCH} %{EVR}\n'`
	rockyLinux  = "ID=rocky\nVERSION_ID=9.4\n"
	suseLinux   = "ID=sles\nVERSION_ID=15.6\n"
	anySecurity = "ApprovalRules: [{Classification: Security}]\n"
)

// rpmHost has the real rpm, dnf or zypper, and a mirror on loopback.
type rpmHost struct {
	*testHost
	mirror  *httptest.Server
	suse    bool
	arch    string
	indexes atomic.Int32 // downloads of updates' repomd.xml
}

// newRPMHost builds packages from lines of "PLACES NAME VERSION[; TAG]...". A place is a
// repository, "host" (installed) or "pruned" (only in the advisories of updates). A tag is
// a line of the spec file, "native", "post LUA", "preun LUA", "SCRIPTLET sh COMMAND", or "fix SEVERITY CVE".
func newRPMHost(t *testing.T, osRelease, packages string) *rpmHost {
	t.Helper()
	h, tool := &rpmHost{suse: osRelease == suseLinux}, "dnf"
	if h.suse {
		tool = "zypper"
	}
	h.testHost = newTestHost(t, osRelease, tool, "rpm", "rpmbuild", "createrepo_c", "modifyrepo_c")
	if os.Geteuid() != 0 {
		t.Skip(tool + " requires root")
	}
	h.mirror = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/updates/repodata/repomd.xml" {
			h.indexes.Add(1)
		}
		http.FileServer(http.Dir(h.Path("/srv"))).ServeHTTP(w, r)
	}))
	t.Cleanup(h.mirror.Close)
	h.Env = []string{"ZYPP_LOGFILE=/dev/null", "ZYPP_LOCKFILE_ROOT=" + h.Root}
	h.write("/.rpmmacros", "%_dbpath /var/lib/rpm\n")
	h.write("/etc/dnf/dnf.conf", "[main]\ngpgcheck=0\ninstallonly_limit=2\nmetadata_expire=0\nmodule_platform_id=platform:el9\npluginpath="+h.Path("/plugins")+"\n")
	h.program("rpm", strings.Join(pkgtest.RPMInstallFlags(), " ")+" --root "+h.Root)
	if h.suse {
		h.program(tool, "--root "+h.Root)
	} else {
		h.program(tool, "--releasever=9 --installroot "+h.Root)
	}
	h.sh(`sed -i "1a export HOME=$PWD" usr/local/bin/*`) // for .rpmmacros
	h.arch = h.sh("rpm -E %_arch")

	var specs []string // the nth version of every package is built from the nth spec file
	script, versions, advisories := "", map[string]int{}, map[string]string{}
	files := map[string]string{}
	for line := range strings.Lines("host release 9-1; native; Provides: system-release\n" + strings.TrimSpace(packages)) {
		tags := strings.Split(strings.TrimSpace(line), "; ")
		w := strings.Fields(tags[0])
		p, text, post, fixed := patchspec.Target{Name: w[1], Arch: patchspec.NoArch, Version: w[2]}, "", "", []string{}
		for _, tag := range tags[1:] {
			if rest, ok := strings.CutPrefix(tag, "fix "); ok {
				fixed = strings.Fields(rest)
			} else if name, script, ok := strings.Cut(tag, " sh "); ok {
				post = "%" + name + " -n " + p.Name + "\n" + script + "\n"
			} else if lua, ok := strings.CutPrefix(tag, "post "); ok {
				post = "%post -n " + p.Name + " -p <lua>\n" + lua + "\n"
			} else if lua, ok := strings.CutPrefix(tag, "preun "); ok {
				post = "%preun -n " + p.Name + " -p <lua>\n" + lua + "\n"
			} else if tag == "native" {
				p.Arch = h.arch
			} else {
				text += tag + "\n"
			}
		}
		epoch, version, release := pkgtest.SplitEVR(p.Version)
		if epoch != "" {
			text += "Epoch: " + epoch + "\n"
		}
		if p.Arch == patchspec.NoArch {
			text += "BuildArch: noarch\n"
		}
		if versions[p.Name] == len(specs) {
			specs = append(specs, "Name: all\nVersion: 1\nRelease: 1\nSummary: s\nLicense: none\nVendor: Distribution\n%description\n")
		}
		specs[versions[p.Name]] += fmt.Sprintf("%%package -n %s\nSummary: s\nVersion: %s\nRelease: %s\n%s%%description -n %[1]s\n%%files -n %[1]s\n", p.Name, version, release, text) + post
		versions[p.Name]++
		for place := range strings.SplitSeq(w[0], ",") {
			files[place] += " built/" + p.Arch + "/" + pkgmanager.RPMLabel(p) + ".rpm"
			if len(fixed) > 0 {
				advisories[strings.Replace(place, "pruned", "updates", 1)] += pkgtest.AdvisoryXML(p, fixed[0], fixed[1], "")
			}
		}
	}
	for i, spec := range specs {
		h.write(fmt.Sprintf("/%d.spec", i), spec)
	}
	for place, list := range files {
		if place == "host" || place == "pruned" {
			continue
		}
		h.repo(place, place, "")
		script += fmt.Sprintf("mkdir -p srv/%s; cp %s srv/%[1]s; createrepo_c -q --no-database srv/%[1]s\n", place, list)
		if advisories[place] != "" {
			h.write("/srv/"+place+"/updateinfo.xml", "<updates>"+advisories[place]+"</updates>")
			script += fmt.Sprintf("modifyrepo_c srv/%s/updateinfo.xml srv/%[1]s/repodata\n", place)
		}
	}
	h.sh(`HOME=$PWD rpmbuild -bb --quiet --nodeps -D "_dbpath $PWD/builddb" -D "_rpmdir $PWD/built" *.spec; rpm -i --nodeps ` + files["host"] + "\n" + script)
	return h
}

func (h *rpmHost) repo(id, folder, options string) {
	dir := "/etc/yum.repos.d/"
	if h.suse {
		dir = "/etc/zypp/repos.d/"
	}
	h.write(dir+id+".repo", fmt.Sprintf("[%s]\nname=%[1]s\nenabled=1\ngpgcheck=0\nbaseurl=%s/%s\n%s\n", id, h.mirror.URL, folder, options))
}

func (h *rpmHost) exclude(names ...string) {
	if h.suse {
		h.sh("zypper addlock " + strings.Join(names, " "))
	} else {
		h.sh("echo excludepkgs=" + strings.Join(names, ",") + " >>etc/dnf/dnf.conf")
	}
}

// lines compares a list with one item per line, in which common suffixes are left out.
func (h *rpmHost) lines(got, separator, want string) {
	h.t.Helper()
	same(h.t, "lines", strings.NewReplacer(separator, "\n", ".noarch", "", "."+h.arch, ".native").Replace(got), strings.TrimSpace(strings.ReplaceAll(want, "\t", "")))
}

func dnfAndZypper(t *testing.T, test func(t *testing.T, osRelease string)) {
	t.Helper()
	t.Parallel()
	for name, osRelease := range map[string]string{"dnf": rockyLinux, "zypper": suseLinux} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, osRelease)
		})
	}
}
