package resource

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// fileRig is a rig with a directory for test files. Changing their owner requires root.
type fileRig struct {
	*rig
	dir string
}

func newFileRig(t *testing.T) fileRig {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	return fileRig{newRig(t), t.TempDir()}
}

func (r fileRig) path(name string) string { return filepath.Join(r.dir, name) }

func (r fileRig) sh(script string) {
	r.t.Helper()
	cmd := exec.Command("sh", "-ec", "umask 022; "+script)
	cmd.Dir = r.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// describe returns a file's mode, owner and content or target.
func (r fileRig) describe(name string) string {
	info, err := os.Lstat(r.path(name))
	if err != nil {
		return "absent"
	}
	text, _ := os.Readlink(r.path(name))
	if info.Mode().IsRegular() {
		b, _ := os.ReadFile(r.path(name))
		text = string(b)
	}
	st := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%v %d:%d %s", info.Mode(), st.Uid, st.Gid, text)
}

func (r fileRig) tree() (all string) {
	r.must(fs.WalkDir(os.DirFS(r.dir), ".", func(name string, _ fs.DirEntry, err error) error {
		all += name + " " + r.describe(name) + "\n"
		return err
	}))
	return all
}

func (r fileRig) want(name, description string) {
	r.t.Helper()
	if got := r.describe(name); got != description {
		r.t.Errorf("%s is %q, want %q", name, got, description)
	}
}

var fileCases = []struct {
	before  string
	inputs  rigInputs // the path is f, unless they name one
	want    string
	ansible string // the module that has the same result, if any
}{
	{"", rigInputs{"content": "a\n"}, "-rw-r--r-- 0:0 a\n", "copy"},
	{"", rigInputs{}, "-rw-r--r-- 0:0 ", ""},
	{"", rigInputs{"content": "é\r\n", "owner": "71", "group": int64(72), "mode": "0640"}, "-rw-r----- 71:72 é\r\n", "copy"},
	{"echo old >f; chown 71:72 f; chmod 4750 f", rigInputs{"content": "new"}, "urwxr-x--- 71:72 new", ""}, // Ansible drops the setuid bit
	{"echo old >f; chown 71:72 f; chmod 640 f", rigInputs{"content": "new"}, "-rw-r----- 71:72 new", "copy"},
	{"echo old >f", rigInputs{"content": ""}, "-rw-r--r-- 0:0 ", "copy"},
	{"echo old >f", rigInputs{"content": "old"}, "-rw-r--r-- 0:0 old", "copy"},
	{"echo old >f", rigInputs{"mode": int64(600)}, "-rw------- 0:0 old\n", ""},
	{"echo old >f; chown 71:72 f; chmod 4755 f", rigInputs{"owner": "root"}, "-rwxr-xr-x 0:72 old\n", "file"},
	{"mkdir d; ln -s d l; ln -s $PWD/l/../l m", rigInputs{"path": "m/f", "content": "x"}, "-rw-r--r-- 0:0 x", "copy"},
	{"", rigInputs{"content": "x", "validate": "grep -q x '%s'"}, "-rw-r--r-- 0:0 x", "copy"},
	{"", rigInputs{"path": "a/b/c", "state": "Directory ", "mode": "2770", "group": "72"}, "dgrwxrwx--- 0:72 ", ""},
	{"mkdir f", rigInputs{"state": "directory", "mode": "0700", "owner": "71"}, "drwx------ 71:0 ", "file"},
	{"", rigInputs{"state": "link", "target": "../x", "owner": "71"}, "Lrwxrwxrwx 71:0 ../x", ""},
	{"ln -s a f", rigInputs{"state": "link", "target": "b"}, "Lrwxrwxrwx 0:0 b", ""},
	{"echo old >f", rigInputs{"state": "absent"}, "absent", "file"},
	{"echo other >g; ln -s g f", rigInputs{"state": "absent"}, "absent", "file"},
	{"mkdir f", rigInputs{"state": "absent"}, "absent", "file"},
	{"", rigInputs{"content": "k=" + document.SecretMark("/key", 1)}, "-rw------- 0:0 k=hunter2", ""},
	{"echo old >f; chgrp 72 f", rigInputs{"content": document.SecretMark("/key", 1)}, "-rw-r----- 0:72 hunter2", ""},
	{"", rigInputs{"content": document.SecretMark("/key", 1), "mode": "644"}, "-rw-r--r-- 0:0 hunter2", ""},
	{"echo old >f", rigInputs{"content": "new", "guard": true}, "-rw-r--r-- 0:0 new", ""},
}

// at returns a copy of inputs with an absolute path, and the relative one.
func (r fileRig) at(inputs rigInputs) (rigInputs, string) {
	all := rigInputs{"path": "f"}
	for k, v := range inputs {
		all[k] = v
	}
	name := all["path"].(string)
	all["path"] = r.path(name)
	return all, name
}

func TestFile(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077)) // must not matter
	for i, c := range fileCases {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			r := newFileRig(t)
			r.secrets["/key"] = "hunter2"
			r.sh(c.before)
			other := r.describe("g")
			inputs, name := r.at(c.inputs)
			r.converges(ensureFile, inputs, r.tree)
			r.want(name, c.want)
			r.want("g", other)
			if strings.Contains(r.tree(), ".fleet-") {
				t.Errorf("a temporary file is left:\n%s", r.tree())
			}
		})
	}
}

// TestFileLikeAnsible checks the expectations of TestFile against Ansible's modules.
func TestFileLikeAnsible(t *testing.T) {
	if os.Getenv("ANSIBLE") != "1" {
		t.Skip("slow; set ANSIBLE=1 to run it")
	}
	play, rigs := "- hosts: localhost\n  gather_facts: false\n  tasks:\n", map[int]fileRig{}
	for i, c := range fileCases {
		if c.ansible == "" {
			continue
		}
		rigs[i] = newFileRig(t)
		rigs[i].sh(c.before)
		inputs, _ := rigs[i].at(c.inputs)
		play += "  - " + c.ansible + ":\n"
		for k, v := range inputs {
			play += fmt.Sprintf("      %s: %q\n", strings.Replace(k, "path", "dest", 1), fmt.Sprint(v))
		}
	}
	r := newFileRig(t)
	r.must(os.WriteFile(r.path("play.yml"), []byte(play), 0o600))
	r.sh("HOME=$PWD LC_ALL=C.UTF-8 ANSIBLE_REMOTE_TMP=$PWD/tmp ANSIBLE_PIPELINING=1 ansible-playbook -c local play.yml")
	for i, r := range rigs {
		_, name := r.at(fileCases[i].inputs)
		r.want(name, fileCases[i].want)
	}
}

func TestFileRefusals(t *testing.T) {
	const home = "mkdir home etc; chown 71 home; echo private >etc/f; "
	secret := document.SecretMark("/key", 1)
	for _, c := range []struct {
		before string
		inputs rigInputs
		reason string
	}{
		{home + "ln -s ../etc home/l; chown -h 71 home/l", rigInputs{"path": "home/l/f", "content": "x"}, "another user controls"},
		{home + "ln -s ../etc home/l", rigInputs{"path": "home/l/f", "state": "absent"}, "another user controls"},
		{home + "mkdir -m 1777 tmp; ln -s ../etc tmp/l; chown -h 71 tmp/l", rigInputs{"path": "tmp/l/d/e", "state": "directory"}, "another user controls"},
		{home + "ln -s ../etc/f home/f", rigInputs{"path": "home/f", "owner": "71"}, "another user controls"},
		{home + "ln -s ../etc home/d", rigInputs{"path": "home/d", "state": "directory", "owner": "71"}, "is a symbolic link, not a directory"},
		{home + "ln etc/f home/f", rigInputs{"path": "home/f", "owner": "71"}, "hard links"},
		{home + "mkdir home/d", rigInputs{"path": "home/d/f", "guard": "true"}, "cannot prepare a rollback"},
		{"chmod 1777 .; touch f; chown 71 f", rigInputs{"content": secret}, "set the owner"},
		{"mkfifo f", rigInputs{"content": "x"}, "special file"},
		{"ln -s l l", rigInputs{"path": "l/f"}, "too many levels"},
		{"touch f", rigInputs{"path": "f/g"}, "not a directory"},
		{"touch f", rigInputs{"state": "link", "target": "x"}, "is a regular file, not a symbolic link"},
		{"mkdir -p f/g", rigInputs{"state": "absent"}, "not empty"},
		{"", rigInputs{"path": "d/f"}, "does not exist"},
		{"", rigInputs{"owner": "no-such-user"}, `user "no-such-user" does not exist`},
		{"", rigInputs{"content": int64(1)}, "put it in quotes"},
		{"", rigInputs{"contents": "x"}, "has no input"},
		{"", rigInputs{"path": "f\nchanged: g"}, "control character"},
		{"", rigInputs{"state": "directory", "content": "x"}, "requires the state present"},
		{"", rigInputs{"target": "x"}, "must be used together"},
		{"", rigInputs{"restart": "fleet"}, "refusing to restart"},
		{"", rigInputs{"reload": "--all"}, "invalid service"},
		{"", rigInputs{"content": document.SecretMark("/denied", 1)}, "no grant"},
		{"echo old >f", rigInputs{"content": "x", "validate": "true"}, "must contain %s"},
		{"echo old >f", rigInputs{"content": "bad line", "validate": "cat %s; false"}, "exited with code 1: bad line"},
		{"echo old >f", rigInputs{"content": secret, "validate": "echo line 1: $(cat %s) >&2; false"}, "exited with code 1: line 1: "},
		{"echo old >f", rigInputs{"content": "x", "validate": "false %s", "guard": true}, "not changed"},
	} {
		r := newFileRig(t)
		r.programs(nil)
		r.secrets["/key"] = "hunter2"
		r.sh(c.before)
		inputs, _ := r.at(c.inputs)
		r.refuses(ensureFile, inputs, c.reason, r.tree)
	}
	r := newFileRig(t)
	for _, path := range []string{"", "/", "f", r.dir + "/d/../f"} {
		r.refuses(ensureFile, rigInputs{"path": path}, "absolute path", r.tree)
	}
}

func TestFileKeepsAttributes(t *testing.T) {
	r := newFileRig(t)
	r.sh("echo old >f")
	// user::rw- user:71:r-- group::--- mask::r-- other::---
	acl := "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x47\x00\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	attributes := map[string]string{"user.note": "kept", "system.posix_acl_access": acl}
	for name, value := range attributes {
		if err := unix.Setxattr(r.path("f"), name, []byte(value), 0); err != nil {
			t.Skipf("this file system lacks %s: %v", name, err)
		}
	}
	reader, err := os.Open(r.path("f"))
	r.must(err)
	defer reader.Close()
	r.converges(ensureFile, rigInputs{"path": r.path("f"), "content": "new"}, r.tree)
	b := make([]byte, 256)
	for name, value := range attributes {
		if n, err := unix.Getxattr(r.path("f"), name, b); err != nil || string(b[:n]) != value {
			t.Errorf("%s was not kept: %v", name, err)
		}
	}
	if n, _ := reader.Read(b); string(b[:n]) != "old\n" {
		t.Errorf("the file was written in place: a reader got %q", b[:n])
	}
}

func TestFileWarnsAboutHardLinks(t *testing.T) {
	r := newFileRig(t)
	r.sh("echo old >f; ln f g")
	if got := r.run(t.Context(), ensureFile, rigInputs{"path": r.path("f"), "content": "new"}); !strings.Contains(got.stderr, "has other hard links") {
		t.Errorf("no warning: %+v", got)
	}
}

func TestFileInSharedDirectory(t *testing.T) {
	r := newFileRig(t)
	r.sh("mkdir team; chgrp 50 team; chmod 2770 team")
	r.converges(ensureFile, rigInputs{"path": r.path("team/a/b"), "state": "directory"}, r.tree)
	r.converges(ensureFile, rigInputs{"path": r.path("team/a/b/f"), "content": "x"}, r.tree)
	r.want("team/a/b/f", "-rw-r--r-- 0:50 x")

	// user::rwx group::rwx other::---
	acl := "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x04\x00\x07\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	if err := unix.Setxattr(r.path("team"), "system.posix_acl_default", []byte(acl), 0); err != nil {
		t.Skipf("this file system lacks ACLs: %v", err)
	}
	for mode, warns := range map[string]bool{"": true, "660": false} {
		got := r.run(t.Context(), ensureFile, rigInputs{"path": r.path("team/f" + mode), "content": "x", "mode": mode})
		if got.State != fleet.Success || strings.Contains(got.stderr, "overrides the default ACL") != warns {
			t.Errorf("mode %q: %+v", mode, got)
		}
	}
}

// withService installs a systemctl whose service rejects the content "bad". The returned function
// reads what the service has loaded.
func (r fileRig) withService(state string) func() string {
	r.system.waits.Reload = 0
	dir := r.programs(map[string]string{"systemctl": `PATH=/usr/bin:/bin; cd "${0%/*}"
case "$*" in
show*) printf 'Id=app.service\nLoadState=loaded\nActiveState=` + state + `\n' ;;
*reload-or-restart*) ! [ -e broken ] && ! grep -qs bad ` + r.path("f") + ` && { cat ` + r.path("f") + ` >>loaded || true; } ;;
esac`})
	return func() string { b, _ := os.ReadFile(filepath.Join(dir, "loaded")); return string(b) }
}

func TestFileReload(t *testing.T) {
	r := newFileRig(t)
	loaded := r.withService("active")
	both := func() string { return r.tree() + loaded() }
	inputs := rigInputs{"path": r.path("f"), "content": "1", "reload": "app"}
	if report := r.converges(ensureFile, inputs, both); !strings.HasSuffix(report, ": reload app\n") || loaded() != "1" {
		t.Errorf("reported %q, loaded %q", report, loaded())
	}

	broken := filepath.Join(r.system.path[0], "broken")
	r.must(os.WriteFile(broken, nil, 0o600))
	inputs["content"] = "2"
	for range 2 {
		if got := r.run(t.Context(), ensureFile, inputs); got.State != fleet.Failed {
			t.Errorf("a failed reload: %+v", got)
		}
	}
	r.must(os.Remove(broken))
	if r.converges(ensureFile, inputs, both); loaded() != "12" {
		t.Errorf("after the repair, the service loaded %q", loaded())
	}

	for _, guard := range []bool{false, true} {
		r.refuses(ensureFile, rigInputs{"path": r.path("f"), "content": "3", "reload": "app", "validate": "false %s", "guard": guard}, "not changed", both)
	}
	if got := r.run(t.Context(), ensureFile, inputs); !strings.HasPrefix(got.stdout, "unchanged") {
		t.Errorf("rejected content caused a reload: %+v", got)
	}

	loaded, inputs["content"] = r.withService("inactive"), "4"
	if report := r.converges(ensureFile, inputs, r.tree); strings.Contains(report, "reload") || loaded() != "" {
		t.Errorf("a stopped service: reported %q, loaded %q", report, loaded())
	}
}

func TestFileRollback(t *testing.T) {
	for before, want := range map[string]string{"": "", "printf old >f; chown 71:72 f; chmod 640 f": "old", "printf other >g; ln -s g f": "other"} {
		r := newFileRig(t)
		loaded := r.withService("active")
		r.sh(before)
		r.refuses(ensureFile, rigInputs{"path": r.path("f"), "content": "bad", "mode": "600", "reload": "nftables"}, "rolled back", r.tree)
		if loaded() != want {
			t.Errorf("%s: the service loaded %q, want %q", before, loaded(), want)
		}
	}
}

// After an agent restart, Task.Start returns the earlier process's result without running
// anything. That must not count as a reload of the new file.
func TestFileRollbackTakenBack(t *testing.T) {
	r := newFileRig(t)
	r.withService("active")
	before := r.tree()
	got := r.run(t.Context(), ensureFile, rigInputs{"path": r.path("f"), "content": "bad", "reload": "nftables"}, func(task *runcmd.Task) {
		task.Start = func(context.Context, process.Spec) (process.Exit, error) { return process.Exit{}, nil }
	})
	if !strings.Contains(got.Reason, "rolled back") || r.tree() != before {
		t.Errorf("a file that was never loaded was kept: %+v", got)
	}
}

func FuzzParseMode(f *testing.F) {
	const invalid = -9
	for text, want := range map[string]int{
		"": -1, "644": 0o644, "0644": 0o644, "0o644": 0o644, "1777": 0o1777, "02770": 0o2770, "0420": 0o420, "000": 0,
		"420": invalid, "493": invalid, "64": invalid, "17777": invalid, "u+rw": invalid, "-644": invalid, "0x1a4": invalid, "6_44": invalid,
	} {
		if got, err := document.ParseMode(text); (err != nil) != (want == invalid) || err == nil && got != want {
			f.Errorf("%q: %o, %v", text, got, err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		mode, err := document.ParseMode(text)
		if err == nil && text != "" && (mode > 0o7777 || !strings.HasSuffix(text, fmt.Sprintf("%03o", mode))) {
			t.Errorf("%q: %o", text, mode)
		}
	})
}

// A user who creates the file first must not keep any way to read the secret.
func TestSecretReplacesPlantedFile(t *testing.T) {
	r := newSiteRig(t, "chmod 1777 etc; touch etc/key etc/lines; chown 1234:1234 etc/key etc/lines; chmod 640 etc/key etc/lines")
	const attribute = "user.planted"
	hasAttributes := unix.Setxattr(r.path("etc/key"), attribute, []byte("1"), 0) == nil // an ACL is copied in the same way

	r.fails("set the owner", "file path: @/key, content: '{{ssm-secure:/key}}'")
	r.fails("review or remove it", "block path: @/lines, owner: root, block: '{{ssm-secure:/key}}'")

	r.succeeds("file path: @/key, owner: root, content: '{{ssm-secure:/key}}'")
	r.want("etc/key", "-rw------- 0:0 hunter2\nswordfish\n")
	if _, err := unix.Getxattr(r.path("etc/key"), attribute, nil); hasAttributes && err == nil {
		t.Error("the new file has an attribute of the planted one")
	}
}
