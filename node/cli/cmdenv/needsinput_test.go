package cmdenv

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
		`perl -pe s/a/b/ >f`:                          "perl",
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
		`perl -pe s/a/b/ e >f`:  "",
		`python3 -s job.py`:     "",
		`a=b`:                   "",
	} {
		if got := InputConsumer(script); got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
}

func TestInputThatIsStoredOrRun(t *testing.T) {
	for _, script := range []string{
		`base64 -d >/srv/f`,
		`sed s/a/b/ >f`,
		`sed -e 's/a/b/' -e "s/$a/b/" >f`,
		`sort -k 2 -t: >f`,
		`sort -o f`,
		`awk -F : -v a=b '{print $1}' 1>f`,
		`tr a b >f`,
		`grep -v '^#' >f`,
		`gzip -9 >f`,
		`jq --arg a b . >f`,
		`envsubst >f`,
		`openssl enc -d -out f`,
		`cat header - >f`,
		`head -n 5 | sort | tee f`,
		`base64 -d | sh`,
		`echo "$(cat)" >f`,
		`a=$(cat); echo "$a" >f`,
		`{ date; cat; } >f`,
		`if true; then cat >f; fi`,
		`install -m644 /dev/stdin f`,
		`dd if=/dev/fd/0 of=f`,
		`cat </dev/stdin >f`,
		`su -c 'cat >f'`,
		`su - app -c "cat >$f"`,
		`sudo -H -u app env A=b sh -ec 'sort' >f`,
		`timeout 5 tee f`,
		`sponge f`,
		`save() { cat >"$1"; }; save f`,
		`a() { b; }; b() { sort; }; a; a >f`,
		`tee() { command tee "$@"; }; tee f`,
		`eval 'cat >f'`,
		`eval sort >f`,
		`tar xzf - -C /srv`,
	} {
		if InputConsumer(script) == "" {
			t.Errorf("%s: found no consumer", script)
		}
	}
}

func TestInputThatIsNotNeeded(t *testing.T) {
	for _, script := range []string{
		`sort /a >/b`,
		`sort -k 2 "$a" >b`,
		`sort -n /a >/b`,
		`sed -i s/a/b/ f >log`,
		`sed -ne p f >g`,
		`sed --expression=p f >g`,
		`sed $args >f`,
		`awk 'BEGIN { print 1 }' >f`,
		`grep -rn a >f`,
		`grep -c a f >g`,
		`jq -n 1 >f`,
		`jq --version >f`,
		`openssl rand -hex 8 >f`,
		`openssl x509 -in a >f`,
		`sort | head`,
		`cat >/dev/null`,
		`ps | sh -c 'sort >f'`,
		`date | install /dev/stdin f`,
		`echo "$(sort a)" >f`,
		`date > >(tee f)`,
		`f() { sort >f; }; ps | f`,
		`f() { cat >f; }; uptime`,
		`f() { f; f; }; f >g`,
		`f() { eval 'f() { f; }'; f; }; f`,
		`eval sort $file >f`,
		`exec <a; sort >b`,
		`while read a; do cat >f; done <g`,
		`su -c 'sort a >b'`,
		`grep -c 'cat >f' g`,
		`command -v bash`,
		`tar czf - /etc >f`,
	} {
		if got := InputConsumer(script); got != "" {
			t.Errorf("%s: found %q", script, got)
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
