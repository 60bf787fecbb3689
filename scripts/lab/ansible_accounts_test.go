//go:build lab && linux

package lab_test

import (
	"crypto/ed25519"
	"encoding/pem"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/testcheck"
	"fleet/scripts/lab"
)

func TestAnsibleGroup(t *testing.T) {
	const exists, absent, gid = "groupadd -g NUMBER NAME; ", "name: NAME, state: absent", "name: NAME, gid: 1NUMBER"
	ansibleSuite{
		action: "fleet:group", module: "group", probe: "getent group NAME || echo none; id -G NAMEu 2>/dev/null",
		cases: []ansibleCase{
			{name: "new", fleet: gid, want: "NAME:x:1NUMBER:"},
			{name: "system", fleet: "name: NAME, system: true", probe: "getent group NAME | awk -F: '{print $3 < 1000}'", want: "1"},
			{name: "exists as a regular group", setup: exists, fleet: "name: NAME, system: true", want: "NAME:x:NUMBER:"},
			{name: "renumber with members", setup: exists + "useradd -g 100 -G NAME NAMEu", fleet: gid, want: "NAME:x:1NUMBER:NAMEu 100 1NUMBER"},
			{name: "renumber a primary group", setup: exists + "useradd -g NAME NAMEu", fleet: gid, want: "NAME:x:1NUMBER: 1NUMBER"},
			{name: "new with a taken ID", setup: "groupadd -g 1NUMBER NAMEx", fleet: gid, fails: "already exists", want: "none"},
			{name: "renumber to a taken ID", setup: exists + "groupadd -g 1NUMBER NAMEx", fleet: gid, fails: "already exists", want: "NAME:x:NUMBER:"},
			{name: "shares its ID", setup: "groupadd -g 1NUMBER NAMEx; groupadd -o -g 1NUMBER NAME", fleet: gid, want: "NAME:x:1NUMBER:"},
			{name: "remove with members", setup: exists + "useradd -g 100 -G NAME NAMEu", fleet: absent, want: "none 100"},
			{name: "remove a primary group", setup: exists + "useradd -g NAME NAMEu", fleet: absent, fails: "primary group", want: "NAME:x:NUMBER: NUMBER"},
			{name: "only a longer name exists", setup: "groupadd NAMEx", fleet: absent, want: "none"},
			{name: "missing from gshadow", setup: "echo NAME:x:NUMBER: >>/etc/group", fleet: absent, want: "none"},
			{
				name: "ID 0", setup: "groupadd -o -g 0 NAME", fleet: gid, fails: "superuser", want: "NAME:x:0:",
				differs: "Ansible renumbers the group, and with it root's primary group",
			},
		},
	}.run(t)
}

func TestAnsibleUser(t *testing.T) {
	const (
		add    = "useradd -m -u NUMBER -s /bin/sh NAME "
		groups = "id -Gn NAME"
		shadow = "getent shadow NAME | cut -d: -f2,8"
	)
	ansibleSuite{
		action: "fleet:user", module: "user", probe: "getent passwd NAME | cut -d: -f3- | grep . || echo none; stat -c %u /home/NAME 2>/dev/null",
		cases: []ansibleCase{
			{name: "group exists", setup: "groupadd -g 1NUMBER NAME", fleet: "name: NAME, uid: NUMBER", probe: groups, want: "NAME", differs: "Ansible uses the group users"},
			{name: "home exists", setup: "mkdir /home/NAME", fleet: "name: NAME, uid: NUMBER, shell: /bin/sh", want: "NUMBER:NUMBER::/home/NAME:/bin/sh 0"},
			{name: "taken ID", fleet: "name: NAME, uid: 1", fails: "not unique", want: "none"},
			{name: "renumber", setup: add, fleet: "name: NAME, uid: 1NUMBER, comment: 'é, b'", want: "1NUMBER:NUMBER:é, b:/home/NAME:/bin/sh 1NUMBER"},
			{
				name: "home deleted", setup: add + "; rm -r /home/NAME", fleet: "name: NAME", want: "NUMBER:NUMBER::/home/NAME:/bin/sh",
				differs: "fleet creates a home directory only with the account",
			},
			{name: "remove with files", setup: add, fleet: "name: NAME, state: absent", want: "none NUMBER"},
			{name: "missing group", setup: add, fleet: "name: NAME, groups: [adm, nowhere]", probe: groups, fails: "does not exist", want: "NAME"},
			{name: "other groups", setup: add + "-G adm", fleet: "name: NAME, groups: mail", ansible: "name: NAME, groups: mail, append: true", probe: groups, want: "NAME adm mail"},
			{name: "leave a group", setup: add + "-G adm,mail", fleet: "name: NAME, removeGroups: [adm, news, nowhere]", ansible: "name: NAME, groups: mail", probe: groups, want: "NAME mail"},
			{name: "leave the last group", setup: add + "-G adm", fleet: "name: NAME, removeGroups: 4", ansible: "name: NAME, groups: ''", probe: groups + "; grep -c ^adm.*NAME /etc/gshadow", want: "NAME 0"},
			{
				name: "leave the primary group", setup: add + "-g adm", fleet: "name: NAME, removeGroups: adm", ansible: "name: NAME, groups: ''", probe: groups,
				fails: "primary group", want: "adm", differs: "Ansible succeeds, and the user is still a member",
			},
			{name: "replace the primary group", setup: add + "-g adm -G adm", fleet: "name: NAME, group: mail, removeGroups: adm", ansible: "name: NAME, group: mail, groups: ''", probe: groups, want: "mail"},
			{name: "unlock a star", setup: add + "-p '!*'", fleet: "name: NAME, locked: false", ansible: "name: NAME, password_lock: false", probe: shadow, want: "*:"},
			{name: "unlock without a password", setup: add, fleet: "name: NAME, locked: false", ansible: "name: NAME, password_lock: false", probe: shadow, want: "!:"},
			{
				name: "lock", setup: add + "-p '*'", fleet: "name: NAME, locked: true", ansible: "name: NAME, password_lock: true", probe: shadow, want: "!*:1",
				differs: "fleet also expires the account, which blocks SSH keys",
			},
		},
	}.run(t)
}

// The probe prints which of the keys "new" and "old" can log in. Each login starts its own sshd.
func TestAnsibleKeys(t *testing.T) {
	lab.Require(t, "ssh", "/usr/sbin/sshd")
	_, private, err := ed25519.GenerateKey(nil)
	testcheck.NoError(t, err)
	block, err := ssh.MarshalPrivateKey(private, "")
	testcheck.NoError(t, err)
	public, err := ssh.NewPublicKey(private.Public())
	testcheck.NoError(t, err)
	key := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(public)))
	const oneFile, refused = "Ansible edits only ~/.ssh/authorized_keys", "Ansible succeeds, although sshd refuses the key"
	const onlyWrites = "Ansible corrects modes only when it changes the keys"
	cases := []ansibleCase{
		{name: "no final newline", setup: `printf %s "$(cat /root/old.pub)" >.ssh/authorized_keys`, want: "new"},
		{name: "authorized_keys2", setup: "put old .ssh/authorized_keys2", want: "new", differs: oneFile},
		{name: "authorized_keys2 is a link", setup: "put old .ssh/authorized_keys; ln -s authorized_keys .ssh/authorized_keys2", want: "new"},
		{name: "central file", setup: "conf AuthorizedKeysFile=/etc/ssh/%u.keys; put old /etc/ssh/NAME.keys", want: "new", differs: oneFile},
		{name: "nested directory", setup: `conf 'AuthorizedKeysFile "%h/a b/c/keys" # moved'`, want: "new", differs: oneFile},
		{name: "match group", setup: "conf 'AuthorizedKeysFile none' 'Match Group case*' 'AuthorizedKeysFile /etc/ssh/%U'", want: "new", differs: oneFile},
		{name: "match this user", setup: "conf 'Match User NAME' 'AuthorizedKeysFile /etc/ssh/own'; put old /etc/ssh/own", want: "new", differs: oneFile},
		{name: "match other users", setup: "conf 'Match User *,!NAME' 'AuthorizedKeysFile none'", want: "new"},
		{name: "match host", setup: "conf 'Match Host *' 'AuthorizedKeysFile .ssh/authorized_keys more'; put old more", want: "new", differs: oneFile},
		{name: "shared file", setup: "conf 'AuthorizedKeysFile /etc/ssh/all .ssh/authorized_keys'; put old /etc/ssh/all", fails: "accounts share it", want: "new old", differs: oneFile},
		{name: "only a shared file", setup: "conf 'AuthorizedKeysFile /etc/ssh/all'; put old /etc/ssh/all", fails: "no file for this user", want: "old", differs: refused},
		{name: "writable directory", setup: "put new .ssh/authorized_keys; chmod 777 .ssh", want: "new", differs: onlyWrites},
		{name: "unreadable file", setup: "put new .ssh/authorized_keys; chmod 0 .ssh/* .ssh", want: "new", differs: onlyWrites},
		{name: "file of another user", setup: "put new .ssh/authorized_keys; chown 1 .ssh/*", fails: "belongs to user ID 1", differs: refused},
		{name: "writable home", setup: "chgrp mail .; chmod 775 .", fails: "can write to /home/NAME;", differs: refused},
		{name: "inaccessible home", setup: "chown root .; chmod 700 .", fails: "cannot access /home/NAME;", differs: refused},
		{name: "home with a private group", setup: "chmod 775 .", want: "new"},
		{name: "no strict modes", setup: "conf 'StrictModes no'; chmod 777 .", want: "new"},
	}
	for i := range cases {
		cases[i].fleet, cases[i].ansible = "name: NAME, exclusiveKeys: true, authorizedKeys: "+key, "user: NAME, exclusive: true, key: "+key
	}
	withOptions := func(c ansibleCase, options string) ansibleCase {
		c.fleet, c.ansible = "name: NAME, authorizedKeys: '"+options+" "+key+"'", "user: NAME, key_options: '"+options+"', key: "+key
		return c
	}
	cases = append(cases,
		withOptions(ansibleCase{name: "options", want: "new"}, `restrict,No-X11-Forwarding,permitopen="a:1",expiry-time="209901011200Z"`),
		withOptions(ansibleCase{name: "invalid option value", fails: "sshd would refuse key 1", differs: refused}, `expiry-time="2099-01-01"`),
		withOptions(ansibleCase{name: "misspelled option", fails: "sshd would refuse key 1", differs: refused}, "no-port-fowarding"),
		withOptions(ansibleCase{name: "option without quotes", fails: "sshd would refuse key 1", differs: refused}, "permitopen=a:1"),
	)
	ansibleSuite{
		action: "fleet:user", module: "ansible.posix.authorized_key", collections: []string{"ansible/posix"}, cases: cases,
		prepare: func(h *lab.Host) {
			h.WriteFile("/root/new", string(pem.EncodeToMemory(block)))
			h.WriteFile("/root/new.pub", key+"\n")
			h.Sh(`mkdir -p -m 755 /run/sshd /etc/ssh; for key in old host; do ssh-keygen -q -t ed25519 -N '' -f /root/$key; done
				printf 'Include *.conf\nHostKey /root/host\nKexAlgorithms curve25519-sha256\n' >/etc/ssh/sshd_config`).OK()
		},
		reset: `conf() { printf '%s\n' "$@" >/etc/ssh/case.conf; }; put() { install -o NAME -m 644 /root/$1.pub $2; }
			conf; useradd -m -p '*' NAME; cd /home/NAME; install -d -o NAME -m 700 .ssh`,
		probe: `for key in new old; do
			ssh -nq -i /root/$key -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o ProxyCommand='/usr/sbin/sshd -i' NAME@localhost echo $key
		done`,
	}.run(t)
}
