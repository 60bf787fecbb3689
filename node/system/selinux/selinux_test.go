package selinux

import (
	"strings"
	"testing"
	"testing/fstest"
)

func host(seusers string) fstest.MapFS {
	return fstest.MapFS{
		"etc/selinux/config":           {Data: []byte("#SELINUXTYPE=mls\nSELINUXTYPE=targeted\r\n")},
		"etc/selinux/targeted/seusers": {Data: []byte(seusers)},
	}
}

func inDev(group string) bool { return group == "dev" }

func TestMayConfine(t *testing.T) {
	const usual = "# generated\nroot:unconfined_u:s0-s0:c0.c1023\n__default__:unconfined_u:s0-s0:c0.c1023\n"
	for seusers, want := range map[string]bool{
		usual:                      false,
		usual + "lee:user_u:s0\n":  false,
		usual + "kim:user_u:s0\n":  true,
		usual + "%ops:staff_u\n":   false,
		usual + "%dev:staff_u\n":   true,
		"__default__:user_u:s0\n":  true,
		"kim:unconfined_user:s0\n": true,
		"":                         true,
		"%dev:staff_u\n__default__:user_u\nkim:unconfined_u\n": false,
	} {
		if got := mayConfine(host(seusers), "kim", inDev); got != want {
			t.Errorf("%q: got %v, want %v", seusers, got, want)
		}
	}
	if !mayConfine(fstest.MapFS{}, "kim", inDev) {
		t.Error("an unknown policy counts as unconfined")
	}
}

func TestSameType(t *testing.T) {
	for actual, want := range map[string]bool{
		"system_u:object_r:var_t:s0\n":               true,
		"unconfined_u:object_r:var_t\n":              true,
		"system_u:object_r:httpd_sys_content_t:s0\n": false,
		"?\n": false,
		"":    false,
	} {
		if got := sameType(actual, "system_u:object_r:var_t:s0\n"); got != want {
			t.Errorf("%q: got %v, want %v", actual, got, want)
		}
	}
	if sameType("", "") {
		t.Error("two unknown contexts have the same type")
	}
}

func FuzzMayConfine(f *testing.F) {
	f.Add("__default__:unconfined_u:s0\n%a:b")
	f.Fuzz(func(t *testing.T, seusers string) {
		if !mayConfine(host("kim:user_u:s0\n"+seusers), "kim", inDev) {
			t.Error("a later line overrides the account's own")
		}
	})
}

// Sessions start in sshd_session_t where the policy has it, and the module allows each context.
func TestLoginContexts(t *testing.T) {
	for hasSessionType, want := range map[bool]string{false: "sshd_t", true: "sshd_session_t sshd_t"} {
		var types []string
		for _, context := range loginContexts(func(string) bool { return hasSessionType }) {
			typ := strings.Split(context, ":")[2]
			types = append(types, typ)
			if !strings.Contains(Module, "(typeattributeset fleet_login_type ("+typ+"))") {
				t.Errorf("the module does not allow %s", typ)
			}
		}
		if got := strings.Join(types, " "); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
