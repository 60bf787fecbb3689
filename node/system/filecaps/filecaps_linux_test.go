package filecaps

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"fleet/node/lib/testcheck"
)

// Whatever setcap has stored is returned in a form that setcap takes.
func TestOf(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "program"))
	testcheck.NoError(t, err)
	defer f.Close()
	if got, err := Of(f); got != "" || err != nil {
		t.Errorf("a new file has %q, %v; want no capabilities", got, err)
	}

	for _, want := range []string{"cap_net_bind_service=ep", "cap_chown=i cap_setfcap=ip cap_mac_override=p", "cap_sys_admin=eip cap_bpf=ep"} {
		if out, err := exec.Command("setcap", want, f.Name()).CombinedOutput(); err != nil {
			t.Skipf("requires root and setcap: %v: %s", err, out)
		}

		if got, err := Of(f); got != want || err != nil {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

// No value of the attribute causes a panic, or a text that needs more than single quotes in a shell.
func FuzzFormat(f *testing.F) {
	f.Add([]byte("\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\x00"))
	plain := regexp.MustCompile(`^[\w= ]*$`)
	f.Fuzz(func(t *testing.T, value []byte) {
		if got := format(value); !plain.MatchString(got) {
			t.Errorf("got %q, want only names and flags", got)
		}
	})
}
