// Package pkgtest has the samples and fixtures that the tests of patching and its drivers share.
package pkgtest

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet/node/spec/patchspec"
)

// These samples follow the source code of dnf5 5.4 and yum 3.4.3. They are not recordings.
const (
	Dnf5Table = `Package          Arch   Version Repository      Size
Upgrading:
 app             x86_64 1:2-1   updates      1.0 KiB
   replacing app x86_64 0:1-1   <unknown>    1.0 KiB
Installing:
 new             noarch 0:2-1   updates      0.0   B
   replacing old noarch 0:1-1   fedora       0.0   B
Installing weak dependencies:
 dep             noarch 0:1-1   updates      0.0   B

Transaction Summary:
 Installing:         2 packages
 Upgrading:          1 package
 Replacing:          2 packages
`
	YumTable = `Resolving Dependencies
---> Package app.x86_64 0:1-1 will be updated

=========================================
 Package  Arch    Version  Repository
                                     Size
=========================================
Installing:
 new      noarch  2-1      updates  1.0 k
     replacing  old.noarch 1-1
Updating:
 app
          x86_64  1:2-1    updates  1.0 k
Installing for dependencies:
 dep      noarch  1-1      updates  1.0 k

Transaction Summary
=========================================
Install  1 Package (+1 Dependent package)
Upgrade  1 Package

Total download size: 3.0 k
Exiting on user command
`

	// SampleDatabase is the output of "rpm -qa": name, architecture, version, installation time and vendor.
	SampleDatabase = "app\tx86_64\t1-1\t1\tV\n" +
		"old\tnoarch\t1-1\t1\tV\n" +
		"held\tnoarch\t1-1\t1\tV\n"

	// SampleQuery is the output of repoquery. Each package is followed by those that it obsoletes.
	SampleQuery = "|app x86_64 1:2-1 updates\n\n" +
		"|held noarch 0:2-1 updates\n\n" +
		"|new noarch 0:2-1 updates\nolder\nold < 2\n\n"

	// SampleListing is the output of "yum list available", with its first row wrapped.
	SampleListing = "Available Packages\n" +
		"app.x86_64\n" +
		"             1:2-1  updates\n" +
		"new.noarch   2-1    updates\n"

	// SampleObsoletes is the output of "yum list obsoletes", without its heading.
	SampleObsoletes = "new.noarch      2-1  updates\n" +
		"    old.noarch  1-1  @base\n"
)

// SplitEVR splits an rpm version of the form [epoch:]version-release.
func SplitEVR(text string) (epoch, version, release string) {
	if e, rest, ok := strings.Cut(text, ":"); ok {
		epoch, text = e, rest
	}
	version, release, _ = strings.Cut(text, "-")
	return epoch, version, release
}

// AdvisoryXML returns the entry of updateinfo.xml for a security fix in p. module is the XML element
// that names the package's module, or "".
func AdvisoryXML(p patchspec.Target, severity, cve, module string) string {
	epoch, version, release := SplitEVR(p.Version)
	pkg := fmt.Sprintf(`<package name=%q arch=%q epoch=%q version=%q release=%q/>`,
		p.Name, p.Arch, cmp.Or(epoch, "0"), version, release)

	return `<update type="security" status="stable" version="1">` +
		fmt.Sprintf(`<id>SA-%s</id><title>t</title><severity>%s</severity>`, cve, severity) +
		`<issued date="1600000000"/>` + "\n" +
		fmt.Sprintf(`<references><reference type="cve" id=%q href=""/></references>`, cve) +
		fmt.Sprintf("<pkglist><collection>%s\n%s</collection></pkglist>", module, pkg) +
		`</update>`
}

// NeedPrograms skips the test if a program is missing, unless FLEET_REQUIRE_TOOLS is set.
func NeedPrograms(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if !onPath(name) || runtime.GOOS != "linux" {
			if os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
				t.Fatalf("%s is not installed", name)
			}
			t.Skipf("%s is not installed", name)
		}
	}
}

func onPath(program string) bool {
	return slices.ContainsFunc(filepath.SplitList(os.Getenv("PATH")), func(dir string) bool {
		_, err := os.Stat(filepath.Join(dir, program))
		return err == nil
	})
}

// WriteFile writes an executable file, and creates its directory.
func WriteFile(t testing.TB, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}
