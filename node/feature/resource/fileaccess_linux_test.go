package resource

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"fleet/node/fleet"
)

// readerACL is user::rw- user:71:r-- group::r-- mask::r-- other::---, which ls shows as the mode 640.
const readerACL = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x47\x00\x00\x00" +
	"\x04\x00\x04\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

func (r fileRig) setAttribute(name, attribute, value string) {
	if err := unix.Setxattr(r.path(name), attribute, []byte(value), 0); err != nil {
		r.t.Skipf("this file system lacks %s: %v", attribute, err)
	}
}

// strangerReads asks the kernel whether user 71 can read a file.
func (r fileRig) strangerReads(name string) bool {
	cat := exec.Command("cat", r.path(name))
	cat.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 71, Gid: 71}}
	return cat.Run() == nil
}

// A step with a mode succeeds only if the ACL admits nobody whom the mode excludes.
func TestACLBeyondMode(t *testing.T) {
	for inputs, c := range map[string]struct {
		reads bool
		want  fleet.InvocationState
	}{
		"mode: '640'":              {true, fleet.Failed},
		"mode: '640', reload: app": {true, fleet.Failed},
		"mode: '600'":              {false, fleet.Success}, // this closes the ACL's mask
		"mode: '644'":              {true, fleet.Success},  // everyone may read
		"mode: '640', owner: '71'": {true, fleet.Success},
		"diff: true":               {true, fleet.Success}, // no mode is declared
	} {
		r := newSiteRig(t, "echo old >etc/f")
		r.setAttribute("etc/f", "system.posix_acl_access", readerACL)

		// The failure must not hold back the new content, or hide that it was written.
		for _, wantReport := range []string{fleet.ChangedPrefix, "unchanged: "} {
			got := r.apply("file path: @/f, content: new, " + inputs)

			if reads := r.strangerReads("etc/f"); got.State != c.want || reads != c.reads {
				t.Errorf("%s: got %+v, and user 71 reads: %v; want %s and %v", inputs, got, reads, c.want, c.reads)
			}
			if file := r.describe("etc/f"); !strings.HasPrefix(got.stdout, wantReport) || !strings.HasSuffix(file, " new") {
				t.Errorf("%s: got the report %q and the file %q, want %q and the new content", inputs, got.stdout, file, wantReport)
			}
		}
	}
}

// A directory's default ACL is a deliberate rule for all new files, so it only gets a remark.
func TestInheritedACLIsRemarked(t *testing.T) {
	r := newSiteRig(t, "")
	r.setAttribute("etc", "system.posix_acl_default", readerACL)

	got := r.apply("file path: @/f, content: new, mode: '640'")

	if got.State != fleet.Success || !strings.Contains(got.stderr, "user 71") || !r.strangerReads("etc/f") {
		t.Errorf("got %+v, want success with a warning about user 71, who can read the file", got)
	}
}

// A file keeps its capabilities through a change of mode. If it loses them, the step names them.
func TestFileCapabilities(t *testing.T) {
	const netBindService = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
	for inputs, wantKept := range map[string]bool{"mode: '750'": true, "content: new": false, "owner: '71'": false} {
		r := newSiteRig(t, "echo old >etc/f")
		r.setAttribute("etc/f", "security.capability", netBindService)

		got := r.succeeds("file path: @/f, " + inputs)

		_, err := unix.Getxattr(r.path("etc/f"), "security.capability", nil)
		kept, named := err == nil, strings.Contains(got.stderr, "cap_net_bind_service=ep")
		if kept != wantKept || named == wantKept {
			t.Errorf("%s: kept: %v, with the warnings %q; want kept: %v, and a warning otherwise", inputs, kept, got.stderr, wantKept)
		}
	}
}

// sshd uses the first value, while the step manages the last line that matches.
func TestOtherMatchingLinesAreRemarked(t *testing.T) {
	for before, want := range map[string]string{
		`PermitRootLogin yes\nPort 22\nPermitRootLogin no\n`:  ": line 1\n",
		`Port 22\nPermitRootLogin yes\n#PermitRootLogin no\n`: ": line 2\n",
		`#PermitRootLogin yes\nPermitRootLogin no\n`:          "",
		`PermitRootLogin  no \nPermitRootLogin no\n`:          "",
	} {
		r := newSiteRig(t, "printf '"+before+"' >etc/f")

		got := r.apply("line path: @/f, line: PermitRootLogin no, regexp: '^#?PermitRootLogin', diff: false")

		if got.State != fleet.Success || !strings.HasSuffix(got.stderr, want) || strings.Count(got.stderr, "warning") != min(len(want), 1) {
			t.Errorf("%s: got %+v, want success with one warning that ends in %q, if any", before, got, want)
		}
	}
}
