package service

import (
	"slices"
	"testing"
)

func TestDefinedBy(t *testing.T) {
	running := []string{"cron.service", "nginx.service", "openvpn@office.service"}
	for file, want := range map[string][]string{
		"/lib/systemd/system/nginx.service":        {"nginx.service"},
		"/usr/lib/systemd/system/openvpn@.service": {"openvpn@office.service"},
		"/etc/init.d/cron":                         {"cron.service"},
		"/usr/lib/systemd/system/stopped.service":  nil,
		"/usr/lib/systemd/user/nginx.service":      nil,
		"/usr/share/doc/examples/nginx.service":    nil,
	} {
		if got := DefinedBy([]string{file}, running); !slices.Equal(got, want) {
			t.Errorf("%s defines %q, want %q", file, got, want)
		}
	}
}

func TestRunFrom(t *testing.T) {
	programs := map[string]string{"postgresql@15-main.service": "/usr/lib/postgresql/15/bin/postgres", "ssh.service": "/usr/sbin/sshd"}
	for file, want := range map[string][]string{
		"/usr/lib/postgresql/15/bin/postgres": {"postgresql@15-main.service"},
		"/usr/lib/postgresql/16/bin/postgres": nil,
		"/sbin/sshd":                          {"ssh.service"},
		"/usr/sbin":                           nil,
	} {
		if got := RunFrom([]string{file}, programs); !slices.Equal(got, want) {
			t.Errorf("%s is run by %q, want %q", file, got, want)
		}
	}
}
