package pkgexport

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// newAptTripWith returns a Debian host and its vendor. Each package is "NAME VERSION", optionally
// followed by a dependency.
func newAptTripWith(t *testing.T, installed, published []string) *trip {
	r := newTrip(t, "ID=debian\nVERSION_ID=12\n", "apt-get", "gpgv")
	for _, name := range []string{"apt-get", "apt-config", "apt-cache"} {
		r.program(name, "")
	}
	r.program("dpkg-query", "--admindir=ROOT/var/lib/dpkg")
	r.write("/apt.conf", `Dir "ROOT"; Dir::State::status "ROOT/var/lib/dpkg/status";`+"\n")
	r.write("/etc/apt/sources.list", "deb [signed-by=ROOT/srv/key.asc] VENDOR/ /\n")

	var status, index strings.Builder
	for _, spec := range installed {
		fmt.Fprintf(&status, "%sStatus: install ok installed\n\n", controlFields(spec))
	}
	for i, spec := range published {
		r.write(fmt.Sprintf("/srv/%d.deb", i), spec) // an export does not unpack it
		fmt.Fprintf(&index, "%sFilename: %d.deb\nSize: %d\nSHA256: %s\n\n", controlFields(spec), i, len(spec), fleet.Sum([]byte(spec)))
	}
	r.write("/var/lib/dpkg/status", status.String())
	r.write("/srv/Packages", index.String())
	r.sh(`mkdir -p var/lib/apt/lists/partial var/cache/apt; cd srv
		sum=$(sha256sum Packages | cut -c-64)
		printf 'Date: %s\nSHA256:\n %s %s Packages\n' "$(date -uR)" $sum $(wc -c <Packages) | gpg --clearsign >InRelease`)

	r.export.Request.Add(r.describe())
	return r
}

func controlFields(spec string) string {
	name, rest, _ := strings.Cut(spec, " ")
	version, dependency, _ := strings.Cut(rest, " ")
	fields := fmt.Sprintf("Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: m\nDescription: d\n", name, version)
	if dependency != "" {
		fields += "Depends: " + dependency + "\n"
	}
	return fields
}

// exportedVersions runs the export, and lists its packages.
func (r *trip) exportedVersions() string {
	files, err := r.export.Run(r.t.Context())
	testcheck.NoError(r.t, err)

	var versions []string
	for _, e := range files {
		if version, ok := strings.CutPrefix(e.Name, exportspec.PackagePrefix); ok {
			versions = append(versions, version)
		}
	}
	slices.Sort(versions)
	return strings.Join(versions, ", ")
}

func TestReplacedVersionsAreCarried(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	installed := []string{"app 1", "gone 1", "current 1"}
	r := newAptTripWith(t, installed, []string{"app 1", "app 2", "gone 2", "current 1"})

	same(t, "packages", r.exportedVersions(), "app.all 1, app.all 2, gone.all 2")
	if notes := strings.Join(r.export.Notes, "\n"); !strings.Contains(notes, "no longer supply gone.all 1;") {
		t.Errorf("the warnings are: %s", notes)
	}
}

func TestAddedVersionsApt(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	installed := []string{"app 2 lib (= 2)", "lib 2", "exact 1", "plain 1", "local 1"}
	r := newAptTripWith(t, installed, []string{"app 1 lib (= 1)", "lib 1", "exact 1", "plain 1"})

	for _, unavailable := range []string{"local=1", "exact=9"} {
		r.export.Add = []string{unavailable}
		if _, err := r.export.Run(t.Context()); fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("adding %s: %v", unavailable, err)
		}
	}

	r.export.Add = []string{"exact=1", "plain", "app=1", "lib=1"}
	same(t, "packages", r.exportedVersions(), "app.all 1, exact.all 1, lib.all 1, plain.all 1")
}

func TestAddedVersionsDnf(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newDnfTrip(t, "ID=rocky\nVERSION_ID=10.2\n")
	r.write("/etc/yum.repos.d/vendor.repo", "[vendor]\nname=vendor\nbaseurl=VENDOR/\n")
	r.sh("mv noarch srv; createrepo_c -q --no-database srv")

	x := r.export
	x.own = new(ownRepositories)
	x.dir = t.TempDir()
	x.entries = map[fileset.File][]fileset.Entry{}
	x.indexes = map[string]fileset.File{}
	im, err := x.imitateDnf(t.Context(), &r.describe().Sources, t.TempDir())
	testcheck.NoError(t, err)

	// The host has a later version than the added one.
	later := patchspec.Package{Target: patchspec.Target{Name: "app", Arch: patchspec.NoArch, Version: "3-1"}}
	host := &patchscan.Found{Packages: []patchspec.Package{later}}
	dependencies := &resolver{manager: im, host: host, wanted: map[patchspec.Target]bool{}}
	added := patchspec.Named{Name: "app", Version: "2"}
	testcheck.NoError(t, dependencies.addNamed(t.Context(), added, []patchspec.Named{added}))
	same(t, "wanted", fmt.Sprint(dependencies.wanted), "map[{app noarch 2-1}:true]")
}
