package patch

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/exportspec"
	"fleet/node/system/pkgmanager"
)

// A request leaves the room, so it must not have credentials, comments or the host's name.
func TestRequestHasNoSecrets(t *testing.T) {
	check := func(t *testing.T, h *testHost, want ...string) {
		d, err := pkgmanager.Describe(t.Context(), h.Tools)
		testcheck.NoError(t, err)
		r := exportspec.NewRequest(time.Now())
		r.Add(d)
		text := string(r.Encode()) + string(bytes.Join(d.Keys, nil))
		name, _ := os.Hostname()
		if strings.Contains(text, "hush") || strings.Contains(text, `"`+name+`"`) || slices.ContainsFunc(want, func(s string) bool { return !strings.Contains(text, s) }) {
			t.Errorf("want %q and no secret, got %s", want, text)
		}
	}
	const keys = "-----BEGIN PGP PUBLIC KEY BLOCK-----\nvendor\n-----END PGP PUBLIC KEY BLOCK-----\n-----BEGIN PGP PRIVATE KEY BLOCK-----\nhush\n-----END PGP PRIVATE KEY BLOCK-----\n"
	t.Run("apt", func(t *testing.T) {
		t.Parallel()
		h := newAptHost(t, "a 1; Homepage: hush") // describing a host contacts no source
		h.write("/etc/hostname", "hush-host")
		h.write("/etc/vendor.asc", keys)
		h.write("/etc/apt/sources.list.d/paid.list", "# hush\ndeb [signed-by="+h.Path("/etc/vendor.asc")+"] https://hush-user:hush-password@repo.invalid/paid stable main\n")
		h.write("/etc/apt/auth.conf", "machine repo.invalid login hush password hush\n")
		h.write("/etc/apt/apt.conf.d/proxy", `Acquire::https::Proxy "http://hush.invalid";`)
		h.write("/etc/apt/preferences.d/a.pref", "# hush\nExplanation: hush\nPackage: a\nPin: version 1\nPin-Priority: 900\n")
		check(t, h.testHost, "https://repo.invalid/paid", "\nvendor\n", "Pin-Priority: 900", `Package: a\nStatus`)
	})
	t.Run("dnf", func(t *testing.T) {
		t.Parallel()
		h := newRPMHost(t, rockyLinux, "host,updates a 1-1")
		h.write("/etc/vendor.asc", keys)
		h.write("/etc/dnf/vars/token", "hush")
		h.write("/etc/yum.repos.d/paid.repo", "[paid]\nname=hush\nbaseurl="+strings.Replace(h.mirror.URL, "://", "://hush:$token@", 1)+"/updates\nusername=hush\npassword=hush\ngpgkey=file://"+h.Path("/etc/vendor.asc")+"\n")
		check(t, h.testHost, `"paid"`, "\nvendor\n", `a\tnoarch`)
	})
}
