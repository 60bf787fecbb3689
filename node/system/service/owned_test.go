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
