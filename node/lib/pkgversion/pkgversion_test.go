package pkgversion

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// pairs returns 10,000 seeded pairs of versions that differ in one or two places.
func pairs(extra ...string) (all [][2]string) {
	r := rand.New(rand.NewPCG(1, 2))
	numbers := []string{"0", "1", "01", "9", "10", "4294967296", "99999999999999999998", "99999999999999999999"}
	pieces := slices.Concat(numbers, extra, []string{"", "", "", ".", ".", ".1", ".10", "~", "+", "a", "Z", "rc", ".dfsg", ".el9", "-1"})
	slots := [][]string{{"", "", "0:", "1:", "10:"}, numbers, pieces, pieces, pieces, {"", "-0", "-1", "-~", "-a"}, pieces, pieces}
	for range 10_000 {
		v := make([]string, len(slots))
		pick := func(i int) { v[i] = slots[i][r.IntN(len(slots[i]))] }
		for i := range v {
			pick(i)
		}
		a := strings.Join(v, "")
		for strings.Join(v, "") == a || r.IntN(3) == 0 {
			pick(r.IntN(len(v)))
		}
		all = append(all, [2]string{a, strings.Join(v, "")})
	}
	return all
}

func need(t *testing.T, tool string) {
	t.Helper()
	if _, err := exec.LookPath(tool); err != nil {
		t.Skipf("%s is not installed", tool)
	}
}

func write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// One dpkg process checks every pair: a scratch database has a package for each left
// version, and another that depends on all of them with the relation that Deb predicts.
func TestAgainstDpkg(t *testing.T) {
	need(t, "dpkg")
	const stanza = "Package: %s\nStatus: install ok %s\nVersion: %s\nArchitecture: all\nMaintainer: m\nDescription: d\n"
	var status strings.Builder
	var depends []string
	for i, p := range pairs() {
		fmt.Fprintf(&status, stanza+"\n", fmt.Sprint("p", i), "installed", p[0])
		depends = append(depends, fmt.Sprintf("p%d (%s %s)", i, []string{"<<", "=", ">>"}[Deb(p[0], p[1])+1], p[1]))
	}
	// The last dependency, on "control", is deliberately unsatisfied. An error about it proves
	// that dpkg checked the whole list.
	fmt.Fprintf(&status, stanza+"\n"+stanza+"Depends: %s, control (>> 1)\n\n", "control", "installed", "1", "top", "unpacked", "1", strings.Join(depends, ", "))
	dir := t.TempDir()
	write(t, filepath.Join(dir, "status"), status.String())
	cmd := exec.Command("dpkg", "--root", dir, "--admindir", dir, "--log", os.DevNull, "--no-act", "--force-not-root,bad-path", "--configure", "top")
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	out, err := cmd.CombinedOutput()
	if text := string(out); strings.Count(text, "top depends on") != 1 || !strings.Contains(text, "top depends on control") {
		t.Errorf("dpkg must reject only the control: %v\n%.3000s", err, out)
	}
}

func TestAgainstRpm(t *testing.T) {
	need(t, "rpm")
	all := pairs("^", "_", "^git")
	var script strings.Builder
	for _, p := range all {
		fmt.Fprintf(&script, "print(rpm.vercmp(%q, %q) .. ' ')\n", p[0], p[1])
	}
	file := filepath.Join(t.TempDir(), "pairs.lua")
	write(t, file, script.String())
	out, err := exec.Command("rpm", "--eval", fmt.Sprintf("%%{lua: dofile(%q)}", file)).Output()
	want := strings.Fields(string(out))
	if err != nil || len(want) != len(all) {
		t.Fatalf("rpm gave %d results: %v", len(want), err)
	}
	for i, p := range all {
		if got := RPM(p[0], p[1]); fmt.Sprint(got) != want[i] {
			t.Fatalf("RPM(%q, %q) = %d, rpm says %s", p[0], p[1], got, want[i])
		}
	}
}

func TestKernel(t *testing.T) {
	for want, ascending := range map[string]string{
		"x86_64":       "4.14.9-1.amzn2.x86_64 4.18.0-553.el8_10.x86_64 4.18.0-553.8.1.el8_10.x86_64 4.18.0-553.8.1.el8_10.0.1.x86_64 6.1.9-1.2.amzn2023.x86_64",
		"uek.x86_64":   "5.15.0-206.153.7.el8uek.x86_64 5.15.0-206.153.7.1.el8uek.x86_64",
		"x86_64+debug": "5.14.0-427.el9.x86_64+debug 5.14.0-427.13.1.el9_4.x86_64+debug",
		"rt.x86_64":    "4.18.0-553.rt7.342.el8_10.x86_64 4.18.0-553.8.1.rt7.349.el8_10.x86_64",
		"amd64":        "6.1.0-9-amd64 6.1.0-41-amd64 6.12.57+deb13-amd64 6.12.57+deb13+1-amd64 6.13-rc7-amd64 6.13-amd64",
		"cloud-amd64":  "6.1.0-9-cloud-amd64 6.12.57+deb13-cloud-amd64",
		"686-pae":      "6.1.0-9-686-pae 6.10.9-686-pae",
		"generic":      "5.15.0-99-generic 5.15.0-686-generic",
		"default":      "5.14.21-150500.53-default 5.14.21-150500.55.7-default 5.14.21-150500.55.65-default",
		"64kb":         "5.14.21-150500.53-64kb",
	} {
		previous := "0"
		for release := range strings.FieldsSeq(ascending) {
			flavour, version := Kernel(release)
			if flavour != want || RPM(previous, version) >= 0 || !strings.Contains(want, "x86_64") && Deb(previous, version) >= 0 {
				t.Errorf("Kernel(%q) = %q, %q; want %q and a version above %q", release, flavour, version, want, previous)
			}
			previous = version
		}
	}
}

// SQLite requires a total order of a collation, whatever a host reports.
func FuzzOrder(f *testing.F) {
	f.Add("1.0", "1.0-0", "0:1.00")
	f.Add("", "x:\xff-", "1:99999999999999999999~^")
	f.Add("1.a", "1.0a", "1..2")
	f.Fuzz(func(t *testing.T, a, b, c string) {
		Kernel(a)
		for name, compare := range map[string]func(a, b string) int{"Deb": Deb, "RPM": RPM} {
			ab, bc, ac := compare(a, b), compare(b, c), compare(a, c)
			if ab != -compare(b, a) || ab*bc >= 0 && ac != max(-1, min(1, ab+bc)) {
				t.Errorf("%s does not order %q, %q, %q: %d, %d, %d", name, a, b, c, ab, bc, ac)
			}
		}
	})
}
