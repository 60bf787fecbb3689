package ansibleinventory

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// loadArchive loads an inventory, which is followed by the files beside it in txtar format.
func loadArchive(t *testing.T, text string) ([]Host, error) {
	dir := t.TempDir()
	for _, file := range txtar.Parse([]byte("-- hosts --\n" + text)).Files {
		path := filepath.Join(dir, file.Name)
		testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testcheck.NoError(t, os.WriteFile(path, file.Data, 0o600))
	}
	return Load(filepath.Join(dir, "hosts"))
}

var validInventories = []struct{ name, text, want string }{
	{"ranges", "w[08:10:2][a:b]", "[{w08a [] map[]} {w08b [] map[]} {w10a [] map[]} {w10b [] map[]}]"},
	{"ports", "a:22\n[fd00::1]:23\nfd00::2", "[{a [] map[port:22]} {fd00::1 [] map[port:23]} {fd00::2 [] map[]}]"},
	{"ancestors", "[eu:children]\nprod\n[prod:children]\nweb # note\n[web]\na", "[{a [eu prod web] map[]}]"},
	{"saved on Windows", "\ufeff; note\r\n[web]\r\na\r\n", "[{a [web] map[]}]"},
	{"carriage returns", "# note\r[web]\ra", "[{a [web] map[]}]"},
	{"quoted on a host", `a ansible_x='-o "b #c"' ansible_y=d\ e other=1 # note`, `[{a [] map[x:-o "b #c" y:d e]}]`},
	{"quoted in a group", "a\n[all:vars]\nansible_x = 'b' # note\nansible_y=c#d", "[{a [] map[x:b y:c#d]}]"},
	{"child over parent", "[c]\na\n[p:children]\nc\n[c:vars]\nansible_x=c\n[p:vars]\nansible_x=p", "[{a [c p] map[x:c]}]"},
	{
		"priority over name",
		"[b]\na\n[c]\na\n[b:vars]\nansible_x=b\nansible_group_priority=2\n[c:vars]\nansible_x=c",
		"[{a [b c] map[x:b]}]",
	},
	{"ungrouped", "a\nb\n[g]\nb\n[ungrouped:vars]\nansible_x=1", "[{a [] map[x:1]} {b [g] map[]}]"},
	{"YAML", `# note
all:
  vars: {ansible_user: ada}
  children:
    web:
      hosts:
        w[1:2]:
          ansible_port: 22
    db:
      hosts: d
`, "[{w1 [web] map[port:22 user:ada]} {w2 [web] map[port:22 user:ada]} {d [db] map[user:ada]}]"},
	{"files of variables", `[g]
a ansible_y=host ansible_z=host
[g:vars]
ansible_x=group
-- group_vars/all/main.yml --
ansible_x: group_vars
ansible_y: group_vars
-- group_vars/all/main.yml~ --
ansible_x: backup
-- host_vars/a.yaml --
ansible_z: host_vars
`, "[{a [g] map[x:group_vars y:host z:host_vars]}]"},
}

func TestLoad(t *testing.T) {
	for _, tc := range validInventories {
		t.Run(tc.name, func(t *testing.T) {
			hosts, err := loadArchive(t, tc.text)
			testcheck.NoError(t, err)
			if got := strings.ReplaceAll(fmt.Sprint(hosts), "ansible_", ""); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
}

func TestErrorsNameTheCauseButNoPassword(t *testing.T) {
	for text, want := range map[string]string{
		"#!/bin/sh":       "script is not supported",
		"plugin: aws_ec2": "plugin is not supported",
		"a\n-- group_vars/all --\n$ANSIBLE_VAULT;1.1;AES256": "all: Ansible Vault is not supported",
		"[web]":                       "lists no hosts",
		"[web servers]":               "line 1: invalid section",
		"a\n[web:vars]":               "line 2: the group is not defined",
		"a\n[g:children]\ng":          "contains itself",
		"w[1-3]":                      "invalid range",
		"w[1:999999]":                 "more than 100000 hosts",
		"-v":                          "expected a host name",
		"ansible_password=hunter2":    "expected a host name",
		"a ansible_password= hunter2": "expected a variable",
		"a ansible_password='hunter2": "quote is not closed",
		"web:\n  host:\n    a:":       `line 2: unknown key "host"`,
		"web:\n  hosts: [a]":          "expected a map of hosts",
	} {
		_, err := loadArchive(t, text)
		testcheck.Error(t, err, fleet.Invalid, want)
		if strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("the error has a password: %v", err)
		}
	}
}

func TestVarRejectsWhatOnlyAnsibleCanCompute(t *testing.T) {
	hosts, err := loadArchive(t, `all:
  hosts:
    a:
      ansible_ssh_user: ada
      ansible_host: "{{ address }}"
      ansible_password: !vault |
        $ANSIBLE_VAULT;1.1;AES256
        6162
`)
	testcheck.NoError(t, err)

	if user, err := hosts[0].Var("ansible_user", "ansible_ssh_user"); user != "ada" {
		t.Errorf("got the user %q, %v", user, err)
	}
	_, err = hosts[0].Var("ansible_host")
	testcheck.Error(t, err, fleet.Invalid, "templates")
	_, err = hosts[0].Var("ansible_password")
	testcheck.Error(t, err, fleet.Invalid, "Vault")
}

func FuzzInventory(f *testing.F) {
	for _, tc := range validInventories {
		f.Add([]byte(tc.text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		inv, err := parse(text, "")
		if err != nil {
			return
		}
		hosts, err := inv.resolve()
		if err != nil {
			return
		}

		for _, h := range hosts {
			unsafeName := h.Name == "" || h.Name[0] == '-' || strings.ContainsAny(h.Name, "[ \n")
			if unsafeName || slices.Contains(h.Groups, groupAll) {
				t.Errorf("got %q in %q", h.Name, h.Groups)
			}
		}
	})
}
