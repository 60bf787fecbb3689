//go:build lab && linux

package lab_test

import (
	"debug/buildinfo"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestRepositories installs fleet with apt and dnf from the repositories of "make packages",
// with the commands in the manual.
func TestRepositories(t *testing.T) {
	t.Parallel()
	lab.Require(t, "gpg", "apt-ftparchive", "createrepo_c", "rpmsign", "dnf")
	keyring, repository := t.TempDir(), filepath.Join(t.TempDir(), "fleet")
	local := func(script string) (string, error) {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Env = append(os.Environ(), "GNUPGHOME="+keyring, "R="+repository)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	must := func(script string) string {
		t.Helper()
		out, err := local(script)
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return out
	}
	t.Cleanup(func() { must("gpgconf --kill gpg-agent") })
	must("for name in mirror other; do gpg --batch --passphrase '' --quick-generate-key $name@example.org rsa2048 sign never; done")
	dist := buildPackages(t, "GNUPGHOME="+keyring, "REPOSITORY="+repository, "SIGNING_KEY=mirror@example.org",
		"MAINTAINER=Ops Team <ops@example.org>", "HOMEPAGE=https://example.org/fleet")
	version := regexp.QuoteMeta(strings.TrimSpace(must("make -s --no-print-directory -C ../.. version")))
	must("cd " + dist + "; sha256sum -c SHA256SUMS; tar -xf *.tar.gz --strip-components=1; ./fleet version")
	checkNotices(t, dist)

	// Repeating is harmless, and mistakes leave the repository as it is.
	const publish = "../packages/repository.sh $R "
	must("cd " + dist + "; mv *.deb 'fleet (1).deb'; head -c 99999 *.deb >../cut.deb; dpkg-deb -R *.deb x; rm x/usr/bin/fleet; dpkg-deb -b x ../other.deb")
	must(publish + "mirror@example.org " + dist + "/*.deb " + dist + "/*.rpm; test $(ls $R/apt/pool | wc -l) = 1")
	for _, c := range []struct{ key, file, want string }{
		{"mirror", "../other.deb", "has a different fleet_"},
		{"mirror", "../cut.deb", "damaged"},
		{"other", "*.deb", "its hosts would reject another"},
		{"absent", "*.deb", "no secret key"},
	} {
		if out, err := local(publish + c.key + "@example.org " + dist + "/" + c.file); err == nil || !strings.Contains(out, c.want) {
			t.Errorf("%+v: got %v, %s", c, err, out)
		}
	}

	l := lab.New(t, lab.Options{Hosts: 2, Names: []string{"mirror", "host1"}, Systemd: true})
	mirror, h := l.Hosts()[0], l.Hosts()[1]
	mirror.WriteFile("/root/fleet.tar", must("tar -c -C $R/.. fleet"))
	mirror.Sh("mkdir www && tar -xf fleet.tar -C www").OK()
	mirror.Start("python3", "-m", "http.server", "--directory", "/root/www", "80")
	l.Wait("the web server", time.Minute, func() bool { return h.Sh("curl -fs http://mirror/fleet/fleet.asc").Stdout != "" })
	for _, h := range l.Hosts() {
		h.Sh("rm -f /usr/local/bin/fleet /usr/bin/fleet /etc/apt/sources.list /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/*; mkdir -p /etc/yum.repos.d; ! command -v fleet").OK()
	}
	page := strings.ReplaceAll(read(t, "../../docs", "start/package-repository.md"), "https://mirror.example.org", "http://mirror")
	blocks := regexp.MustCompile("(?s)<!-- run by: TestRepositories -->\n```sh\n(.*?)```").FindAllStringSubmatch(page, -1)
	if len(blocks) != 2 {
		t.Fatalf("the manual has %d blocks for this test, want those for apt and dnf", len(blocks))
	}

	t.Log(h.Run("sh", "-ec", blocks[0][1]).OK().Stdout)
	h.Sh("dpkg -s fleet").Has("Version: " + version + "\n").Has("Maintainer: Ops Team <ops@example.org>").Has("Homepage: https://example.org/fleet")
	h.Sh("dpkg -L fleet").Has("/usr/share/doc/fleet/THIRD-PARTY-LICENSES")
	h.Fleet("version").Has(`^fleet ` + version + ` \(.*\) commit [0-9a-f]{8}`)
	for _, step := range pageSteps(t, "../../docs/start/package-repository.md") {
		step.check(t, h.Sh(step.command).OK().Stdout)
	}
	h.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	t.Log(h.Fleet("run", "--all", "--", "hostname").OK().Has("host1").Stdout)

	// On this Debian host, rpm's database must first learn of the dependencies.
	mirror.WriteFile("/root/base.spec", "Name: base\nVersion: 1\nRelease: 1\nSummary: s\nLicense: none\nBuildArch: noarch\n"+
		"Provides: /usr/sbin/groupadd /bin/sh system-release(releasever) = 9\n%description\n%files\n")
	mirror.Sh("rpmbuild -bb --quiet --define '_rpmdir /root' base.spec && rpm -i noarch/*.rpm").OK()
	mirror.Run("sh", "-ec", blocks[1][1]).OK()
	mirror.Sh("rpm -qi fleet && fleet version").OK().Has(`Signature +: RSA/SHA(256|512)`).Has(`Packager +: Ops Team`).Has(`URL +: https://example.org/fleet`)

	mirror.Sh("sed -i s/Label:.fleet/Label:\\ other/ www/fleet/apt/dists/stable/InRelease && echo >>www/fleet/rpm/repodata/repomd.xml").OK()
	h.Sh("rm /var/lib/apt/lists/mirror*; apt-get update").Want(100).Has("BADSIG")
	mirror.Sh("dnf clean all; dnf -y makecache").Has("Bad GPG signature")
}

// checkNotices requires a license and an SBOM entry for all that an unpacked archive's binary contains.
func checkNotices(t *testing.T, dir string) {
	t.Helper()
	info, err := buildinfo.ReadFile(filepath.Join(dir, "fleet"))
	check(t, err)
	names := []string{"stdlib", "preact", "@xterm/xterm"}
	for _, module := range info.Deps {
		names = append(names, module.Path)
	}
	licenses, sbom := read(t, dir, "THIRD-PARTY-LICENSES"), read(t, dir, "sbom.cdx.json")
	for _, name := range names {
		if !strings.Contains(licenses, "=\n"+name+" ") || !strings.Contains(sbom, `"name": "`+name+`"`) {
			t.Errorf("the licenses or the SBOM lack %s", name)
		}
	}
	if !strings.Contains(licenses, "Mozilla Public License") {
		t.Error("the licenses lack the text of Raft's")
	}
}
