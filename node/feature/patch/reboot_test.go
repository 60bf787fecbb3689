package patch

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/pkgversion"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// A host needs a reboot for a newer kernel of its flavor, or if the running one was replaced.
func TestRebootForKernel(t *testing.T) {
	for name, c := range map[string]struct{ kernels, replaced, want string }{
		"the newest runs":  {"6.1.0-9-amd64 6.1.0-10-amd64", "", ""},
		"a newer one":      {"6.1.0-10-amd64 6.1.0-11-amd64", "", "kernel 6.1.0-11-amd64 is installed, 6.1.0-10-amd64 runs"},
		"microcode":        {"6.1.0-10-amd64", "microcode_ctl", "new microcode is installed"},
		"another flavour":  {"6.1.0-10-amd64 6.1.0-11-cloud-amd64", "", ""},
		"its own replaced": {"6.1.0-10-amd64", "linux-image-6.1.0-10-amd64", "kernel 6.1.0-10-amd64 was replaced since it was started"},
	} {
		root := t.TempDir()
		files := map[string]string{"proc/sys/kernel/osrelease": "6.1.0-10-amd64\n", "proc/stat": "btime 1000\n"}
		for k := range strings.FieldsSeq(c.kernels) {
			files["lib/modules/"+k+"/modules.dep"] = ""
		}
		for path, text := range files {
			path = filepath.Join(root, path)
			testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
			testcheck.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		}
		why, _ := rebootReasons(root, &patchscan.Found{Compare: pkgversion.Deb, Packages: []patchspec.Package{{Target: patchspec.Target{Name: c.replaced}, InstalledTime: time.Unix(2000, 0)}}})
		if got := strings.Join(why, "; "); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestRebootForRpmKernel(t *testing.T) {
	const old, fixed, uek = "4.18.0-553.el8_10.x86_64", "4.18.0-553.8.1.el8_10.x86_64", "5.15.0-206.153.7.1.el8uek.x86_64"
	h := newTestHost(t, "")
	for _, name := range []string{old, fixed, uek} {
		h.write("/lib/modules/"+name+"/modules.dep", "")
	}
	for running, want := range map[string]string{old: "kernel " + fixed + " is installed, " + old + " runs", fixed: "", uek: ""} {
		h.write("/proc/sys/kernel/osrelease", running)
		why, _ := rebootReasons(h.Root, &patchscan.Found{Compare: pkgversion.RPM})
		same(t, running, strings.Join(why, "; "), want)
	}
}
