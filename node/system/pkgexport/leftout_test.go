package pkgexport

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
)

// aptVendorScript defines "publish REPOSITORY SIGNER PACKAGE...", which offers version 2 of
// packages, of which the host has version 1.
const aptVendorScript = `publish() (
	repo=$1 signer=$2; shift 2; mkdir -p srv/$repo deb/DEBIAN; cd srv/$repo
	sum() { sha256sum $1 | cut -c-64; }
	for name; do
		control="Package: $name\nArchitecture: all\nMaintainer: m\nDescription: d\n"
		printf "${control}Version: 1\nStatus: install ok installed\n\n" >>../../var/lib/dpkg/status
		printf "${control}Version: 2\n" | tee ../../deb/DEBIAN/control >>Packages
		dpkg-deb -b ../../deb $name.deb
		printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' $name.deb $(wc -c <$name.deb) $(sum $name.deb) >>Packages
	done
	printf 'Date: %s\nSHA256:\n %s %s Packages\n' "$(date -uR)" $(sum Packages) $(wc -c <Packages) | gpg -u $signer --clearsign >InRelease
)
`

// rotatedKey creates the key new@example.com, exports it to /new.asc, and returns its ID.
func (r *trip) rotatedKey() string {
	r.sh("gpg --batch --passphrase '' --quick-gen-key new@example.com ed25519 sign never; gpg -a --export new@ >new.asc")
	return r.sh("gpg --with-colons -k new@ 2>/dev/null | grep ^pub | cut -d: -f5")
}

// wantIncomplete checks the packages on the disk, and that each pattern matches a note.
func (r *trip) wantIncomplete(packages string, patterns ...string) {
	r.t.Helper()
	var carried []string
	for _, entries := range r.export.entries {
		if line, ok := strings.CutPrefix(entries[0].Name, exportspec.PackagePrefix); ok {
			carried = append(carried, line)
		}
	}
	slices.Sort(carried)
	same(r.t, "packages", strings.Join(carried, ", "), packages)
	same(r.t, "incomplete", r.export.Incomplete, true)

	notes := strings.Join(r.export.Notes, "\n")
	r.t.Log(notes)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(notes) {
			r.t.Errorf("no note matches %q", pattern)
		}
	}
}

// exportAgain runs a new export of the same request, to the same disk.
func (r *trip) exportAgain() error {
	r.export = &Export{Request: r.export.Request, Root: r.export.Root, Has: r.has, Save: r.save, Progress: r.export.Progress}
	r.export.AllowAll = true
	_, err := r.export.Run(r.t.Context())
	return err
}

func TestAptLeavesOutBadParts(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newAptTrip(t)
	newKey := r.rotatedKey()
	r.sh(aptVendorScript + "publish good test@ app forbidden zip; publish rotated new@ tool")
	unreachable := "http://" + testcheck.FreeAddress(t)
	r.write("/etc/apt/sources.list", "deb [signed-by=ROOT/srv/key.asc] VENDOR/good /\n"+
		"deb [signed-by=ROOT/srv/key.asc] VENDOR/rotated ./\n"+
		"deb "+unreachable+" stable main\n")
	r.export.Request.Add(r.describe())

	_, err := r.export.Run(t.Context())
	testcheck.NoError(t, err)
	r.wantIncomplete("app.all 2, zip.all 2",
		"left out forbidden.all 2: .*403",
		"left out the repository .*/rotated ./: it is signed with the key "+newKey,
		"left out the repository "+unreachable+" stable: .*connect")
	r.wantGap("some repositories could not be downloaded")
	r.wantGap("forbidden.all 2 could not be downloaded")

	// With the new key on this machine, the repository travels, but the hosts still need the key.
	r.sh("install -D -t " + r.export.Root + "/etc/fleet/vendor-keys new.asc")
	err = r.exportAgain()
	testcheck.NoError(t, err)
	r.wantIncomplete("app.all 2, tool.all 2, zip.all 2", "/rotated.* the key "+newKey+", which some hosts do not have")
	r.wantGap("lacked the vendor's key " + newKey)

	// The key also counts if it was copied in place of the directory.
	keys := r.export.Root + vendorKeysDir
	r.sh("rm -r " + keys + " && cp new.asc " + keys)
	same(t, "keys", len(r.export.vendorKeys()), 1)

	r.vendor.Close()
	err = r.exportAgain()
	testcheck.Error(t, err, fleet.Conflict, "cannot download the indexes")
}

func TestAptKeepsTheOtherComponents(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newAptTrip(t)
	r.sh(aptVendorScript + `publish vendor test@ app
		cd srv/vendor; install -D -t dists/stable/main/binary-i386 Packages
		gpg -d InRelease | sed 's, Packages, main/binary-i386/Packages,' | gpg --clearsign >dists/stable/InRelease`)
	r.write("/etc/apt/sources.list", "deb [arch=i386 signed-by=ROOT/srv/key.asc] VENDOR/vendor stable main retired\n")
	r.export.Request.Add(r.describe())

	_, err := r.export.Run(t.Context())
	testcheck.NoError(t, err)
	r.wantIncomplete("app.all 2", "left out the repository .*/vendor stable retired i386: ")
}

func TestDnfLeavesOutBadParts(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newDnfTrip(t, "ID=rocky\nVERSION_ID=10.2\n")
	newKey := r.rotatedKey()
	r.sh(`sed 's/^Name: app/Name: a-forbidden/' app.spec >other.spec
		rpmbuild -bb --quiet --nodeps -D "v 2" -D "_dbpath $PWD/builddb" -D "_rpmdir $PWD" other.spec
		rpmsign -D '_gpg_name new@' -D "__gpg $(command -v gpg)" --resign noarch/*
		mv noarch srv/good; mkdir srv/rotated
		for repo in good rotated; do createrepo_c -q --no-database srv/$repo; done
		gpg -u new@ -a --detach-sign srv/rotated/repodata/repomd.xml`)
	r.write("/etc/yum.repos.d/vendor.repo", "[good]\nbaseurl=VENDOR/good\ngpgkey=file://ROOT/srv/key.asc\n"+
		"[rotated]\nbaseurl=VENDOR/rotated\nrepo_gpgcheck=1\ngpgkey=file://ROOT/srv/key.asc\n"+
		"[unreachable]\nbaseurl=http://"+testcheck.FreeAddress(t)+"\n")

	r.exportRPM(
		patchspec.Target{Name: "app", Arch: patchspec.NoArch, Version: "2-1"},
		patchspec.Target{Name: "a-forbidden", Arch: patchspec.NoArch, Version: "2-1"},
	)
	r.wantIncomplete("app.noarch 2-1",
		"left out a-forbidden.noarch 2-1: .*403",
		"left out the repository rotated: it is signed with the key "+newKey,
		"left out the repository unreachable: .*connect",
		"app.noarch 2-1 .* the key "+newKey+", which some hosts do not have")
}

func TestReplacedVersionMayBeUnavailable(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newAptTripWith(t, []string{"app 1"}, []string{"app 1", "app 2"})
	r.sh("rm srv/0.deb") // app 1

	same(t, "packages", r.exportedVersions(), "app.all 2")
	same(t, "incomplete", r.export.Incomplete, false)
}

func TestStaleMirrorIsNamed(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := newAptTripWith(t, []string{"app 1"}, []string{"app 1"})
	r.sh(`cd srv; gpg -d InRelease | sed "s/^Date:.*/Suite: stable-security\nDate: $(date -uR -d '15 days ago')/" >text
		gpg --clearsign <text >InRelease`)

	r.exportedVersions()
	if notes := fmt.Sprint(r.export.Notes); !strings.Contains(notes, "looks stale") {
		t.Errorf("the warnings are: %s", notes)
	}
	r.wantGap("the age limit counts from")
}

// wantGap checks that a gap has some text, and that none reveals the vendor's address.
func (r *trip) wantGap(text string) {
	r.t.Helper()
	gaps := strings.Join(r.export.Gaps, "\n")
	if !strings.Contains(gaps, text) || strings.Contains(gaps, "127.0.0.1") {
		r.t.Errorf("want %q and no address in the gaps:\n%s", text, gaps)
	}
}
