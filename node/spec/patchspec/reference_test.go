package patchspec

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestPlatformOf(t *testing.T) {
	for product, want := range map[string]string{"RockyLinux9.4": "RockyLinux9/x", "Ubuntu24.04": "Ubuntu24.04/x", "Suse15.6": "Suse15.6/x"} {
		same(t, product, PlatformOf(product, []string{"a.i386 1", "b.x 1", "c.x 1", "d.all 1", "e.all 1", "f.all 1"}), want)
	}
}

func TestReferenceSize(t *testing.T) {
	var packages []string
	for i := range 2000 {
		random := fleet.Sum(fmt.Append(nil, i))
		packages = append(packages, fmt.Sprintf("lib%x-dev.amd64 %d.%d-%d+deb12u1", random[:5], random[5], random[6], random[7]%8))
	}
	if size := len(like(t, "Debian12", packages...)[0]); size > 32<<10 {
		t.Errorf("2,000 packages take %d bytes", size)
	}
	_, err := ParseReference(like(t, "Debian12", strings.Repeat("a", maxReference)+".all 1"), "Debian12/noarch")
	contains(t, fmt.Sprint(err), "exceeds the limit of 2 MiB")
}

func TestReferenceFormat(t *testing.T) {
	r, err := ParseReference([]string{"1\nDebian12/amd64\nweb1\nH4sIAAAAAAAAA0vUS8xNMTNRMLQy0jXmStJL1kvMyVEwAQDn1K0YFwAAAA=="}, "Debian12/amd64")
	testcheck.NoError(t, err)
	same(t, "reference", fmt.Sprint(*r), "{web1 map[a:[{a amd64 1:2-3}] b.c:[{b.c all 4}]]}")
}

func FuzzParseReference(f *testing.F) {
	for _, line := range []string{"g++.all 1:2~a-3", "--purge.all 1", "../a.all 1", "a.all *"} {
		f.Add(like(f, "Debian12", line)[0])
	}
	f.Fuzz(func(t *testing.T, entry string) {
		if r, err := ParseReference([]string{entry}, "Debian12/noarch"); err == nil {
			for _, v := range r.Absent(nil) {
				if v.Name[0] == '-' || strings.ContainsAny(v.Line(), "/*\n") {
					t.Errorf("accepted %q", v)
				}
			}
		}
	})
}

func like(t testing.TB, product string, packages ...string) []string {
	t.Helper()
	entry, err := CarryVersions(PlatformOf(product, packages), "staging", packages)
	testcheck.NoError(t, err)
	return []string{entry}
}

func same[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\ngot  %+v\nwant %+v", what, got, want)
	}
}

func contains(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("%q does not contain %q", got, text)
		}
	}
}
