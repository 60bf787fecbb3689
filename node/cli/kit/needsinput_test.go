package kit

import (
	"strings"
	"testing"
)

func TestInputConsumer(t *testing.T) {
	for script, want := range map[string]string{
		`cat >/etc/motd`: "cat",
		`mkdir -p .ssh && cat >>.ssh/authorized_keys`: "cat",
		`sudo tee /etc/motd >/dev/null`:               "tee",
		`dd of="$disk" bs=1M`:                         "dd",
		`crontab -u app -`:                            "crontab",
		`sudo -u postgres psql -d shop`:               "psql",
		`(cd /srv; /bin/bash -es -- a) | tail`:        "/bin/bash",
		`sh -x`:                                       "sh",
		`python3 - a`:                                 "python3",

		`cat`:                   "",
		`cat 2>/dev/null`:       "",
		`cat "$a" >b`:           "",
		"cat >f <<E\na\nE":      "",
		`uptime | tee log`:      "",
		`dd if=/dev/zero of=f`:  "",
		`crontab -l`:            "",
		`psql -d shop -c 'a b'`: "",
		`mysql $options`:        "",
		`bash -ec 'a; b'`:       "",
		`bash --version`:        "",
		`sh </srv/script`:       "",
		`perl -e 'print 1'`:     "",
		`python3 -s job.py`:     "",
		`a=b`:                   "",
	} {
		if got := InputConsumer(script); got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
}

func FuzzInputConsumer(f *testing.F) {
	f.Add("sudo tee f")
	f.Fuzz(func(t *testing.T, script string) {
		if got := InputConsumer(script); got != "" && strings.TrimSpace(script) == "" {
			t.Errorf("found %q in a blank script", got)
		}
	})
}
