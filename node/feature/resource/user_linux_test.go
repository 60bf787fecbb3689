package resource

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet/node/command/runcmd"
	"fleet/node/document"
)

const (
	ensureUser  = document.ActionUser
	ensureGroup = "fleet:group"
)

// Fields of passwd, shadow and group.
const (
	fieldPassword = 1
	fieldID       = 2
	fieldGID      = 3 // passwd
	fieldMembers  = 3 // group
	fieldExpires  = 7 // shadow
)

// newUserRig runs the real useradd and its relatives in a mount namespace, in which /etc, /home,
// /var and /run are directories of the test.
func newUserRig(t *testing.T) fileRig {
	r := newFileRig(t)
	if err := exec.Command("unshare", "--mount", "true").Run(); err != nil {
		t.Skipf("requires mount namespaces: %v", err)
	}
	r.sh(`mkdir etc etc/skel home; touch etc/.pwd.lock; echo 'USERGROUPS_ENAB yes' >etc/login.defs
		echo root:x:0:0::/root:/bin/sh >etc/passwd; echo toor:x:0:0::/root:/bin/sh >>etc/passwd; echo 'root:*:1::::::' >etc/shadow
		printf 'root:x:0:\nops:x:50:\nweb:x:51:\n' >etc/group`)
	scripts := map[string]string{}
	for _, name := range []string{"useradd", "usermod", "userdel", "chpasswd", "gpasswd", "groupadd", "groupmod", "groupdel"} {
		path := r.part().host.LookPath(name)
		if path == "" {
			t.Skipf("requires %s", name)
		}
		scripts[name] = fmt.Sprintf(`exec unshare --mount --propagation private sh -ec '
			mount -n --bind "$0/home" /home; mount -n -t tmpfs none /var/log; mount -n -t tmpfs none /run; mount -n --bind "$0/etc" /etc
			exec "$@"' %q %q "$@"`, r.dir, path)
	}
	r.programs(scripts)
	r.system.accounts.Dir = r.path("etc")
	return r
}

// record returns the fields of an account's line in a database, or nil.
func (r fileRig) record(database, name string) ([]string, error) {
	content, err := os.ReadFile(r.path("etc/" + database))
	for line := range strings.SplitSeq(string(content), "\n") {
		if fields := strings.Split(line, ":"); fields[0] == name {
			return fields, err
		}
	}
	return nil, err
}

func (r fileRig) wantRecord(database, name string, field int, want string) {
	r.t.Helper()
	if record, err := r.record(database, name); record == nil || record[field] != want {
		r.t.Errorf("%s: %q, %v: want %q in field %d", database, record, err, want, field)
	}
}

func testPublicKey(n byte) string {
	key, _ := ssh.NewPublicKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize)).Public())
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

func TestUser(t *testing.T) {
	r := newUserRig(t)
	r.secrets["/hash"], r.secrets["/next"] = "$6$salt$first\n", "$y$j9T$salt$second"
	set := func(inputs rigInputs) {
		t.Helper()
		if inputs["name"] == nil {
			inputs["name"] = "ann"
		}
		r.converges(ensureUser, inputs, r.tree)
	}
	home := r.path("home/ann")
	set(rigInputs{
		"uid": int64(1500), "groups": "ops", "shell": "/bin/sh", "home": home + "/", "comment": "-Ann O'Neil, é",
		"passwordHash": document.SecretMark("/hash", 1), "authorizedKeys": []any{testPublicKey(1) + " laptop\r\n"},
	})
	if got, _ := r.record("passwd", "ann"); strings.Join(got[:7], ":") != "ann:x:1500:1500:-Ann O'Neil, é:"+home+":/bin/sh" {
		t.Errorf("passwd: %q", got)
	}
	r.wantRecord("shadow", "ann", fieldPassword, "$6$salt$first")
	r.want("home/ann/.ssh", "drwx------ 1500:1500 ")
	r.want("home/ann/.ssh/authorized_keys", "-rw------- 1500:1500 "+testPublicKey(1)+" laptop\n")

	r.refuses(ensureUser, rigInputs{"name": "ann", "home": r.path("home/new")}, "its SSH keys would stop working", r.tree)

	set(rigInputs{"groups": []any{"51, web"}, "group": "ops", "shell": "/bin/false"})
	r.wantRecord("group", "ops", fieldMembers, "ann")
	r.wantRecord("group", "web", fieldMembers, "ann")
	r.wantRecord("passwd", "ann", fieldGID, "50")

	set(rigInputs{"locked": true})
	r.wantRecord("shadow", "ann", fieldExpires, "1")
	set(rigInputs{"passwordHash": document.SecretMark("/next", 1)})
	r.wantRecord("shadow", "ann", fieldPassword, "!$y$j9T$salt$second")
	set(rigInputs{"locked": "False"})
	r.wantRecord("shadow", "ann", fieldPassword, "$y$j9T$salt$second")
	r.wantRecord("shadow", "ann", fieldExpires, "")
	r.sh(`sed -i '/^ann:/s/:[^:]*:$/:18262:/' etc/shadow`)
	set(rigInputs{"locked": true})
	set(rigInputs{"locked": false})
	r.wantRecord("shadow", "ann", fieldExpires, "18262")

	if got := r.run(t.Context(), ensureUser, rigInputs{"name": "ann", "uid": "1501", "check": true}); !strings.Contains(got.stderr, "keep the user ID 1500") {
		t.Errorf("no warning about the old ID: %+v", got)
	}

	set(rigInputs{"authorizedKeys": testPublicKey(2)})
	set(rigInputs{"authorizedKeys": "restrict " + testPublicKey(1)})
	r.want("home/ann/.ssh/authorized_keys", "-rw------- 1500:50 "+testPublicKey(2)+"\nrestrict "+testPublicKey(1)+"\n")
	set(rigInputs{"authorizedKeys": testPublicKey(2), "exclusiveKeys": true})
	set(rigInputs{"state": "absent"})
	r.want("home/ann/.ssh/authorized_keys", "-rw------- 1500:50 "+testPublicKey(2)+"\n")

	// Its group exists already. Unlocking must not leave an empty password.
	set(rigInputs{"name": "web", "system": true, "locked": true})
	set(rigInputs{"name": "web", "locked": false})
	r.wantRecord("passwd", "web", fieldGID, "51")
	r.wantRecord("passwd", "web", fieldID, "999")
	r.wantRecord("shadow", "web", fieldPassword, "!")
	r.want("home/web", "absent")
	set(rigInputs{"name": "web", "passwordHash": "*", "locked": true, "groups": "ops"})
	set(rigInputs{"name": "web", "locked": false, "removeGroups": "ops"})
	r.wantRecord("shadow", "web", fieldPassword, "*")
	r.wantRecord("group", "ops", fieldMembers, "")
	set(rigInputs{"name": "web", "state": "absent"})
	r.wantRecord("group", "web", fieldID, "51")
}

func TestGroup(t *testing.T) {
	r := newUserRig(t)
	r.converges(ensureGroup, rigInputs{"name": "app", "system": true}, r.tree)
	r.wantRecord("group", "app", fieldID, "999")
	r.converges(ensureGroup, rigInputs{"name": "app", "gid": "070"}, r.tree)
	r.wantRecord("group", "app", fieldID, "70")
	r.converges(ensureGroup, rigInputs{"name": "app", "state": "absent"}, r.tree)
	for reason, inputs := range map[string]rigInputs{
		"superuser": {"name": "root", "gid": "5"}, "invalid group name": {"name": "-r"}, "expected a number": {"name": "app", "gid": "x"},
	} {
		r.refuses(ensureGroup, inputs, reason, r.tree)
	}
}

// The lab's TestAnsibleKeys logs in with the real sshd.
func TestUserKeyFiles(t *testing.T) {
	r := newUserRig(t)
	r.sh(fmt.Sprintf("echo ann:x:71:71::$PWD/home:/bin/sh >>etc/passwd; mkdir -m 777 home/.ssh; printf '%s\n%s\n' >home/.ssh/authorized_keys2", testPublicKey(1), testPublicKey(2)))
	inputs := rigInputs{"name": "ann", "authorizedKeys": "restrict " + testPublicKey(1)}
	r.converges(ensureUser, inputs, r.tree)
	r.want("home/.ssh", "drwxr-xr-x 0:0 ")
	r.want("home/.ssh/authorized_keys2", "-rw-r--r-- 0:0 "+testPublicKey(2)+"\n")
	r.sh("chmod 775 home")
	r.refuses(ensureUser, inputs, "sshd would refuse", r.tree)
	r.converges(ensureUser, rigInputs{"name": "ann", "exclusiveKeys": true}, r.tree)
	r.want("home/.ssh/authorized_keys", "-rw------- 71:71 ")
	r.want("home/.ssh/authorized_keys2", "-rw-r--r-- 0:0 ")
}

func TestUserRefusals(t *testing.T) {
	r := newUserRig(t)
	r.secrets["/plain"] = "hunter2"
	for reason, cases := range map[string][]rigInputs{
		"superuser":         {{"name": "root", "state": "absent"}, {"name": "toor", "state": "absent"}, {"name": "root", "locked": true}, {"name": "root", "uid": "5"}},
		"invalid user name": {{"name": "-r"}, {"name": "a:b"}, {"name": "1000"}, {"name": "../x"}, {}},
		"does not exist":    {{"name": "ann", "group": "none"}, {"name": "ann", "groups": "ops,none"}},
		"expected a hash":   {{"name": "ann", "passwordHash": document.SecretMark("/plain", 1)}, {"name": "ann", "passwordHash": "$6$a$b\nroot:$6$a$b"}},
		"SSH public key":    {{"name": "ann", "authorizedKeys": "~/.ssh/id_ed25519.pub"}},
		"expected a number": {{"name": "ann", "uid": "-1"}},
		"the shell":         {{"name": "ann", "shell": "/bin/bsh", "authorizedKeys": testPublicKey(1)}},
		"in both":           {{"name": "ann", "groups": "ops", "removeGroups": "50"}},
		"colon":             {{"name": "ann", "comment": "a:b"}},
		"absolute path":     {{"name": "ann", "shell": "bash"}},
		"not unique":        {{"name": "ann", "uid": "0"}},
	} {
		for _, inputs := range cases {
			r.refuses(ensureUser, inputs, reason, r.tree)
		}
	}
	r.sh("echo ann:x:71:71::$PWD/home/ann:/bin/sh >>etc/passwd; mkdir -m 700 private; echo private >private/authorized_keys")
	for plant, reason := range map[string]string{
		"ln -s ../../private .ssh":                                "is a symbolic link",
		"mkdir .ssh; ln -s ../../../private/authorized_keys .ssh": "is a symbolic link",
		"mkdir .ssh; chown 71 .ssh; ln ../../private/* .ssh":      "hard links",
		"mkdir .ssh; mkfifo .ssh/authorized_keys":                 "special file",
		"mkdir -m 700 .ssh":                                       "sshd cannot read it",
		"rmdir ../ann":                                            "home directory",
	} {
		r.sh("rm -rf home/ann; mkdir home/ann; chown 71 home/ann; cd home/ann; " + plant)
		r.refuses(ensureUser, rigInputs{"name": "ann", "authorizedKeys": testPublicKey(1)}, reason, r.tree)
	}
}

func TestBusyLeaverIsLocked(t *testing.T) {
	r := newUserRig(t)
	r.reports(ensureUser, rigInputs{"name": "ann", "uid": "1500", "home": r.path("home/ann"), "authorizedKeys": testPublicKey(1)}, "create")
	const busy = "#!/bin/sh\necho 'user ann is currently used by process 7' >&2; exit 8\n"
	r.must(os.WriteFile(filepath.Join(r.system.path[0], "userdel"), []byte(busy), 0o700))

	r.refuses(ensureUser, rigInputs{"name": "ann", "state": "absent"}, "currently used", r.tree)

	got := r.run(t.Context(), ensureUser, rigInputs{"name": "ann", "state": "absent", "locked": true, "authorizedKeys": testPublicKey(1)})
	if !strings.Contains(got.Reason, "process 7; the account is locked") {
		t.Errorf("got %+v", got)
	}
	r.wantRecord("shadow", "ann", fieldExpires, "1")
	r.want("home/ann/.ssh/authorized_keys", "-rw------- 1500:1500 ")

	// An association's failed rollout goes back to its earlier version, so the lock may not last.
	inAssociation := func(t *runcmd.Task) { t.Association = "staff" }
	got = r.run(t.Context(), ensureUser, rigInputs{"name": "ann", "state": "absent", "locked": true}, inAssociation)
	if want := "the earlier version can restore its access"; !strings.Contains(got.Reason, want) {
		t.Errorf("in an association: got the reason %q, want %q", got.Reason, want)
	}
}

// The keys are in place, but sshd refuses the account itself.
func TestKeysOfUnusableAccount(t *testing.T) {
	r := newUserRig(t)
	keys := rigInputs{"name": "ann", "home": r.path("home/ann"), "authorizedKeys": testPublicKey(1)}
	r.reports(ensureUser, keys, "create")

	r.reports(ensureUser, rigInputs{"name": "ann", "locked": true}, "lock")
	if got := r.run(t.Context(), ensureUser, keys); !strings.Contains(got.stderr, "has expired") {
		t.Errorf("got %+v, want a warning that the account has expired", got)
	}

	r.reports(ensureUser, rigInputs{"name": "ann", "shell": "/bin/gone", "locked": false}, "unlock")
	r.refuses(ensureUser, keys, "/bin/gone does not exist", r.tree)
}

// A lock keeps new sessions out, but does not end those that are open.
func TestLockNamesRunningProcesses(t *testing.T) {
	r := newUserRig(t)
	r.reports(ensureUser, rigInputs{"name": "ann", "uid": "54321"}, "create")
	session := exec.Command("sleep", "600")
	session.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 54321, Gid: 54321}}
	r.must(session.Start())
	defer session.Wait()
	defer session.Process.Kill()

	got := r.run(t.Context(), ensureUser, rigInputs{"name": "ann", "locked": true})

	if !strings.Contains(got.stderr, "ps -fu 54321") {
		t.Errorf("got %+v, want a warning about the user's processes", got)
	}
}
