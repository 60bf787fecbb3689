package services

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

const installSection = "[Unit]\nWantedBy=no.target\n[Install]\nWantedBy=old.target\nWantedBy=\nWantedBy = a.target \\\n# comment\n b@%i.target %H.target\nAlias=c@.service"

func TestInstallLinks(t *testing.T) {
	if got := strings.Join(parseInstall("x@1.service", installSection).links("x@1.service"), " "); got != "a.target.wants/x@1.service b@1.target.wants/x@1.service" {
		t.Error(got)
	}
}

func FuzzInstallLinks(f *testing.F) {
	f.Add(installSection)
	f.Fuzz(func(t *testing.T, text string) {
		for _, link := range parseInstall("x.service", text).links("x.service") {
			if strings.Contains(strings.TrimSuffix(link, "/x.service"), "/") {
				t.Errorf("%q is not in the unit directory", link)
			}
		}
	})
}
