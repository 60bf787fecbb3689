package pkgexport

// These tests take a repository in a vendor's form all the way: a host describes it, an export
// downloads from it, and the host reads the result while the vendor is unreachable.

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/pkgtool"
)

// trip has a host below a temporary root, a vendor that serves its /srv, and the disk between them.
type trip struct {
	t      *testing.T
	host   *pkgtool.Tools
	vendor *httptest.Server
	disk   string // has files by their SHA-256
	export *Export

	keyring string // the vendor's, with a gpg-agent of its own
}

func newTrip(t *testing.T, osRelease string, programs ...string) *trip {
	pkgtest.NeedPrograms(t, append(programs, "gpg")...)
	if os.Geteuid() != 0 {
		t.Skip("the package managers require root")
	}

	r := &trip{t: t, host: &pkgtool.Tools{Root: t.TempDir(), Log: io.Discard}, disk: t.TempDir()}
	r.vendor = httptest.NewServer(http.HandlerFunc(r.serve))
	t.Cleanup(r.vendor.Close)
	r.export = &Export{Request: new(exportspec.Request), Root: t.TempDir(), Has: r.has, Save: r.save, Progress: func(string) {}}
	r.export.AllowAll = true

	r.write("/etc/os-release", osRelease)

	keyring, err := os.MkdirTemp("", "gpg") // short enough for the agent's socket
	testcheck.NoError(t, err)
	r.keyring = keyring
	t.Cleanup(func() { r.sh(`gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"`) })
	r.sh("mkdir srv; gpg --batch --passphrase '' --quick-gen-key test@example.com ed25519 sign never; gpg -a --export >srv/key.asc")
	return r
}

// serve refuses the files that have "forbidden" in their name.
func (r *trip) serve(w http.ResponseWriter, req *http.Request) {
	if strings.Contains(req.URL.Path, "forbidden") {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	http.FileServer(http.Dir(r.host.Path("/srv"))).ServeHTTP(w, req)
}

func (r *trip) has(f fileset.File) bool {
	info, err := os.Stat(filepath.Join(r.disk, f.SHA256))
	return err == nil && info.Mode().IsRegular()
}

func (r *trip) save(f fileset.File, path string) error {
	return os.WriteFile(filepath.Join(r.disk, f.SHA256), pkgtool.ReadSmall(path), 0o600)
}

// write creates a file of the host, with ROOT and VENDOR replaced.
func (r *trip) write(path, text string) {
	text = strings.NewReplacer("ROOT", r.host.Root, "VENDOR", r.vendor.URL).Replace(text)
	pkgtest.WriteFile(r.t, r.host.Path(path), text)
}

// program gives the host one of this machine's programs.
func (r *trip) program(name, options string) {
	r.write("/usr/bin/"+name, fmt.Sprintf("#!/bin/sh\nHOME=ROOT APT_CONFIG=ROOT/apt.conf exec /usr/bin/%s %s \"$@\"\n", name, options))
}

func (r *trip) sh(script string) string {
	r.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = r.host.Root
	cmd.Env = []string{"HOME=" + r.host.Root, "GNUPGHOME=" + r.keyring, "PATH=" + r.host.Path("/usr/bin") + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (r *trip) describe() *exportspec.Description {
	d, err := pkgmanager.Describe(r.t.Context(), r.host)
	testcheck.NoError(r.t, err)
	return d
}

// getIndex is a pkgmanager.IndexGetter that reads the disk.
func (r *trip) getIndex(name, path string) (bool, error) {
	for file, entries := range r.export.entries {
		for _, e := range entries {
			if e.Name != exportspec.IndexPrefix+fileset.IndexKey(name) {
				continue
			}
			var content strings.Builder
			err := e.Unpack(&content, strings.NewReader(string(pkgtool.ReadSmall(filepath.Join(r.disk, file.SHA256)))))
			pkgtest.WriteFile(r.t, path, content.String())
			return true, err
		}
	}
	return false, nil
}

// enterRoom stops the vendor's server, and has the host import the indexes from the disk.
func (r *trip) enterRoom() (pkgmanager.Sharer, error) {
	r.vendor.Close()
	s, err := pkgmanager.OpenSharer(r.host, pkgmanager.PeerView)
	testcheck.NoError(r.t, err)
	_, err = s.ImportCurrent(r.t.Context(), r.getIndex)
	return s, err
}

// fetch copies a package from the disk by its vendor's checksum, and has the package manager accept it.
func (r *trip) fetch(s pkgmanager.Sharer, update patchspec.Target) {
	locations, err := s.Locate(r.t.Context(), map[patchspec.Target]bool{update: true})
	testcheck.NoError(r.t, err)
	same(r.t, "locations", len(locations), 1)

	for _, l := range locations {
		found, err := r.getIndex(l.Checksum.IndexName(), l.Path)
		testcheck.NoError(r.t, err)
		same(r.t, "the disk has the package", found, true)
	}

	view := s.View()
	request := pkgmanager.InstallRequest{Install: []patchspec.Target{update}}
	_, err = view.Resolve(r.t.Context(), request)
	testcheck.NoError(r.t, err)
	testcheck.NoError(r.t, view.Fetch(r.t.Context(), request))
}

// newAptTrip returns a host without sources or packages.
func newAptTrip(t *testing.T) *trip {
	r := newTrip(t, "ID=debian\nVERSION_ID=12\n", "apt-get", "dpkg-deb", "gpgv")
	for _, name := range []string{"apt-get", "apt-config", "apt-cache"} {
		r.program(name, "")
	}
	r.program("dpkg-query", "--admindir=ROOT/var/lib/dpkg")
	r.write("/apt.conf", `Dir "ROOT"; Dir::State::status "ROOT/var/lib/dpkg/status"; APT::Sandbox::User "root";`+"\n")
	r.sh("mkdir -p var/lib/dpkg var/lib/apt/lists/partial var/cache/apt var/log/apt")
	return r
}

func TestAptWithCDROMAndSHA512(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newAptTrip(t)
	r.write("/etc/apt/sources.list", "deb cdrom:[Example 12.5 - Official amd64 DVD Binary-1 20260101-11:28]/ stable main\n"+
		"deb [signed-by=ROOT/srv/key.asc] VENDOR/ /\n")

	const app = "Package: app\nArchitecture: all\nMaintainer: m\nDescription: d\n"
	r.write("/var/lib/dpkg/status", app+"Version: 1\nStatus: install ok installed\n")
	r.write("/app/DEBIAN/control", app+"Version: 2\n")
	r.sh(`cd srv; dpkg-deb -b ../app app.deb
		sum() { sha512sum $1 | cut -c-128; }
		cp ../app/DEBIAN/control Packages
		printf 'Filename: app.deb\nSize: %s\nSHA512: %s\n' $(wc -c <app.deb) $(sum app.deb) >>Packages
		printf 'Date: %s\nSHA512:\n %s %s Packages\n' "$(date -uR)" $(sum Packages) $(wc -c <Packages) | gpg --clearsign >InRelease`)

	r.export.Request.Add(r.describe())
	first, err := r.export.Run(t.Context())
	testcheck.NoError(t, err)

	// The next export must recognize the package in the room without downloading it.
	r.sh("rm srv/app.deb")
	r.export.Request.Have = []exportspec.Held{{Files: first}}
	second, err := r.export.Run(t.Context())
	testcheck.NoError(t, err)
	same(t, "files of the second export", len(second), len(first))

	s, err := r.enterRoom()
	testcheck.NoError(t, err)
	r.fetch(s, patchspec.Target{Name: "app", Arch: "all", Version: "2"})
}

const appSpec = `Name: app
Version: %v
Release: 1
Summary: s
License: none
BuildArch: noarch
Provides: system-release(releasever) = 10, system-release(releasever_minor) = 2
%description
%files
`

// newDnfTrip returns a host that has app 1. Its /noarch has app 2, signed.
func newDnfTrip(t *testing.T, osRelease string) *trip {
	r := newTrip(t, osRelease, "dnf", "rpm", "rpmbuild", "rpmsign", "createrepo_c", "modifyrepo_c")
	r.program("rpm", strings.Join(pkgtest.RPMInstallFlags(), " ")+" --root ROOT")
	r.program("dnf", "--releasever=10 --installroot ROOT")
	r.write("/.rpmmacros", "%_dbpath /var/lib/rpm\n")
	r.write("/etc/dnf/dnf.conf", "[main]\npluginpath=ROOT/plugins\n")
	r.write("/app.spec", appSpec)
	r.sh(`for v in 1 2; do rpmbuild -bb --quiet --nodeps -D "v $v" -D "_dbpath $PWD/builddb" -D "_rpmdir $PWD" app.spec; done
		rpm -i noarch/app-1-*; rm noarch/app-1-*
		rpmsign -D '_gpg_name test@example.com' -D "__gpg $(command -v gpg)" --addsign noarch/*`)
	return r
}

// dnfPlugin returns a plugin that runs a line of Python when dnf starts.
func dnfPlugin(name, line string) string {
	return fmt.Sprintf("import dnf\nclass P(dnf.Plugin):\n  name = %q\n  def config(self):\n    %s\n", name, line)
}

// exportRPM runs the steps of Export.Run for some packages. Unlike Run, it lets dnf find the plugins
// of the connected machine in /outside.
func (r *trip) exportRPM(updates ...patchspec.Target) {
	plugins := pkgtool.MatchingFiles(os.Getenv("DNF_PLUGINS_ROOT") + "/usr/lib/python3*/*-packages/dnf-plugins")
	if len(plugins) == 0 && os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
		r.t.Fatal("DNF_PLUGINS_ROOT has no dnf plugins")
	}
	if len(plugins) == 0 {
		r.t.Skip("set DNF_PLUGINS_ROOT to an unpacked dnf-plugins-core")
	}
	r.sh("mkdir -p outside; cp " + plugins[0] + "/download.py outside")

	x := r.export
	x.own = new(ownRepositories)
	x.dir = r.t.TempDir()
	x.entries = map[fileset.File][]fileset.Entry{}
	x.indexes = map[string]fileset.File{}
	x.byChecksum = map[pkgmanager.Checksum]fileset.File{}
	sources := &r.describe().Sources
	im, err := x.imitateDnf(r.t.Context(), sources, r.t.TempDir())
	testcheck.NoError(r.t, err)

	dnf := im.(*pkgmanager.DnfImitation)
	dnf.Env = append(dnf.Env, "PYTHONPATH="+filepath.Dir(plugins[0]))
	dnf.Options["dnf"] = append(dnf.Options["dnf"], "--setopt=pluginpath="+r.host.Path("/outside"))

	wanted := map[patchspec.Target]bool{}
	for _, update := range updates {
		wanted[update] = true
	}
	c := newChoice(im, "product")
	c.wanted, c.needed = wanted, wanted
	testcheck.NoError(r.t, x.fetch(r.t.Context(), c))
	testcheck.NoError(r.t, x.checkPackageSigners(r.t.Context(), sources, im, wanted))
}

// dnf is slow to start, so one repository has the traits of all vendors.
func TestDnfWithVendorTraits(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newDnfTrip(t, "ID=rocky\nVERSION_ID=10.2\n")

	// Rocky Linux has an empty variable, EPEL a conditional one, and Grafana signed metadata with a key URL.
	r.write("/etc/dnf/vars/rltype", "\n")
	r.write("/etc/yum.repos.d/vendor.repo", `[vendor]
name=vendor
baseurl=VENDOR/retired
  VENDOR/core/guids/$releasever$rltype/epel${releasever_minor:+-z}
repo_gpgcheck=1
gpgkey=VENDOR/key.asc
`)

	// Amazon Linux has packages outside the repository, NVIDIA has SHA-512, and Red Hat a product ID.
	r.sh(`repo=srv/core/guids/10/epel-z; mkdir -p $repo; mv noarch srv/blobstore
		createrepo_c -q --no-database --checksum sha512 --location-prefix ../../../../blobstore -o $repo srv/blobstore
		echo certificate >productid; modifyrepo_c productid $repo/repodata
		gpg -a --detach-sign $repo/repodata/repomd.xml`)
	r.write("/plugins/product-id.py", dnfPlugin("product-id", `self.base.repos.all().add_metadata_type_to_download("productid")`))

	for _, name := range []string{"local", "versionlock"} {
		r.write("/outside/"+name+".py", dnfPlugin(name, `raise dnf.exceptions.Error("the connected machine's plugin ran")`))
	}
	update := patchspec.Target{Name: "app", Arch: patchspec.NoArch, Version: "2-1"}
	r.exportRPM(update)

	// A key is trusted only once the host has it. At first, it has only its distribution's.
	r.sh(`gpg --batch --passphrase '' --quick-gen-key other@example.com ed25519 sign never
		gpg -a --export other@example.com >other.asc; rpmkeys --root "$PWD" --import other.asc`)
	_, err := r.enterRoom()
	if !strings.Contains(fmt.Sprint(err), "rpm --import") {
		t.Errorf("without the vendor's key: %v", err)
	}

	r.sh(`rpmkeys --root "$PWD" --import srv/key.asc`)
	s, err := r.enterRoom()
	testcheck.NoError(t, err)
	r.fetch(s, update)
}

// The repository of an installed release of Amazon Linux never gets updates.
func TestAmazonLinuxRequestsLatest(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newDnfTrip(t, "ID=amzn\nVERSION_ID=2023\n")
	r.write("/etc/yum.repos.d/vendor.repo", "[vendor]\nname=vendor\nmirrorlist=VENDOR/mirrors/$releasever/mirror.list\n")
	same(t, "by default", r.describe().Variables["releasever"], "latest")

	r.write("/etc/dnf/vars/releasever", "2023.6.20260101\n")
	same(t, "when pinned", r.describe().Variables["releasever"], "2023.6.20260101")
}

func TestChooseAmazonRelease(t *testing.T) {
	for described, want := range map[string]string{"2023": "latest", "latest": "latest", "2023.6.20260101": "2023.6.20260101"} {
		s := &exportspec.Sources{Release: texts{"ID": "amzn", "VERSION_ID": "2023"}, Variables: texts{"releasever": described}}
		x := new(Export)
		x.chooseAmazonRelease(s)
		same(t, described, s.Variables["releasever"], want)
		same(t, described+" has a warning", len(x.Notes) > 0, want != "latest")
	}
}
