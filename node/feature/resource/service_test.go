package resource

import (
	"strings"
	"testing"

	"fleet/node/document"
)

func TestServiceUnit(t *testing.T) {
	for name, want := range map[string]string{
		" nginx\n": "nginx.service", "php8.2-fpm": "php8.2-fpm.service", "ssh.socket": "ssh.socket", "getty@tty1": "getty@tty1.service",
	} {
		if got, err := document.ServiceUnit(name); got != want || err != nil {
			t.Errorf("%q: got %q, %v; want %q", name, got, err, want)
		}
	}
	for name, cause := range map[string]string{
		"": "invalid", "--now": "invalid", "a b": "invalid", "a*": "invalid", "/etc/a.service": "invalid",
		"getty@": "template", "a@.socket": "template", "poweroff.target": "not a service",
	} {
		if _, err := document.ServiceUnit(name); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: got %v, want %q", name, err, cause)
		}
	}
}
