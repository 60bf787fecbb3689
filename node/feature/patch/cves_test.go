package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/pkgversion"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

const testCVE = "CVE-2026-0001"

// cveOrder names testCVE. fixes has the form "SOURCE [VERSION],...".
func cveOrder(fixes string) Order {
	o := Order{Operation: patchspec.Install, Only: []string{testCVE}, Fixes: &rpc.FixesResponse{}}
	for text := range strings.FieldsFuncSeq(fixes, func(r rune) bool { return r == ',' }) {
		source, fixed, _ := strings.Cut(text, " ")
		o.Fixes.Fixes = append(o.Fixes.Fixes, rpc.Fix{ID: testCVE, Source: source, Fixed: fixed})
	}
	return o
}

func TestAptInstallByCVE(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libssl 1.0-1; Source: ssl", "utils 1:1.0-1; Source: ssl (1.0-1)", "mapper 0.5-1; Source: ssl (1.0-1)", "other 1",
		"linux-image-amd64 6.1-1; Source: linux-signed-amd64 (6.1+1)", "linux-image-6.1-amd64 6.1-1; Source: linux", "linux-libc-dev 6.1-1; Source: linux")
	h.security("libssl 1.0-1u1; Source: ssl", "utils 1:1.0-1u1; Source: ssl (1.0-1u1)", "mapper 0.5-1u1; Source: ssl (1.0-1u1)", "other 2",
		"linux-image-amd64 6.2-1; Source: linux-signed-amd64 (6.2+1); Depends: linux-image-6.2-amd64", "linux-image-6.2-amd64 6.2-1; Source: linux", "linux-libc-dev 6.2-1; Source: linux")
	o := cveOrder("ssl 1.0-1u1,linux 6.2-1,absent 1")
	o.Only = []string{"cve-2026-0001"}
	plan, done := h.patch(debList, o, "")
	same(t, "plan", planned(plan)+done.Problem(), "upgrade libssl.all 1.0-1 -> 1.0-1u1, install linux-image-6.2-amd64.all 6.2-1, "+
		"upgrade linux-image-amd64.all 6.1-1 -> 6.2-1, upgrade linux-libc-dev.all 6.1-1 -> 6.2-1, upgrade mapper.all 0.5-1 -> 0.5-1u1, upgrade utils.all 1:1.0-1 -> 1:1.0-1u1")
	same(t, "added by apt", strings.Join(plan.With, ", "), "linux-image-6.2-amd64 6.2-1, linux-libc-dev 6.2-1")
	done, _ = h.run(o, "")
	same(t, "second run", planned(done)+done.Problem()+strings.Join(done.Unmatched, ""), "")
}

func TestAptCVEWithoutUpdate(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "ssl 1.0", "linux-image-6.1-amd64 6.1-1; Source: linux")
	h.security("ssl 1.0")
	for _, c := range [][2]string{
		{"ssl 1.1", "ssl.all: no source offers the fixed version"},
		{"ssl", "ssl has no fix for CVE-2026-0001 yet"},
		{"", "CVE-2026-0001 matches nothing: this host's sources have no CVE or advisory IDs, so name the package; the imported advisory data does not list it"},
		{"linux 6.2-1", "CVE-2026-0001 needs a newer kernel: install a metapackage such as linux-image-amd64 or linux-image-generic"},
		{"linux 6.1-1", ""},
		{"absent", ""},
	} {
		r, _ := h.run(cveOrder(c[0]), "")
		same(t, c[0], r.Problem()+r.Remark(false).Left, c[1])
	}
}

func TestBinaryVersion(t *testing.T) {
	f := &patchscan.Found{Compare: pkgversion.Deb}
	for _, c := range [][6]string{ // name, version, source, source version, fixed, result
		{"lib", "1.0-1+b2", "a", "1.0-1", "1.0-2", "1.0-2"},
		{"lib", "1.0-2+b2", "a", "1.0-2", "1.0-2", "1.0-2+b2"},
		{"telnet", "0.17+2.4-2", "inetutils", "2:2.4-2", "2:2.4-3", "0.17+2.4-3"},
		{"mapper", "2:1.02-2", "lvm2", "2.03-2", "2.03-2ubuntu1", "2:1.02-2A"},
		{"linux-image-generic", "5.15.0.89.86", "linux-meta", "5.15.0.89.86", "5.15.0-91.101", "5.15.0.91"},
		{"linux-image-generic", "6.8.0-40.40", "linux-meta", "6.8.0-40.40", "6.8.0-45.45", "6.8.0-45.45"},
	} {
		same(t, c[1], binaryVersion(f, &inventoryspec.Application{Name: c[0], FullVersion: c[1], Source: c[2], SourceVersion: c[3]}, c[4]), c[5])
	}
}
