//go:build lab && linux

package lab_test

import (
	_ "embed"
	"fmt"
	"strings"
	"testing"

	"fleet/scripts/lab"
)

//go:embed testdata/oneliners.txt
var oneLiners string

// oneLinerFiles creates the files that each line starts with. Every line runs in /srv/case.
const oneLinerFiles = `set -e; mkdir -p /srv/fixture/data /srv/fixture/cache /srv/fixture/logs; cd /srv/fixture
echo rows >data/db; echo old >cache/a; echo old >cache/.hidden; echo note >'my notes'
printf 'GET /a 200\nGET /b 404\nPOST /a 200\n' >logs/access.log; echo failed >logs/error.txt
printf '# app\nPORT=80\nNAME=shop\n' >app.conf
echo 'mkdir "${1:-new}"{1,2}; [[ -d data ]] && echo done' >/root/script.sh
echo 'cd /srv/case' | tee /root/.bashrc /root/.profile; touch /root/.hushlogin; usermod -s /bin/bash root`

// TestOneLiners types each line of testdata/oneliners.txt after ssh and after fleet run, and
// compares the success, the stdout and the resulting files.
func TestOneLiners(t *testing.T) {
	t.Parallel()
	lab.Require(t, "ssh", "/usr/sbin/sshd", "dash", "sudo", "/usr/bin/python3")
	l := lab.New(t, lab.Options{Hosts: 1})
	l.Found(1)
	host := l.Hosts()[0]
	host.Sh("ln -sf dash /bin/sh").OK()
	startSSHD(l, host, host)
	host.Sh(oneLinerFiles).OK()
	host.WriteFile("/root/.ssh/config", "ControlMaster auto\nControlPath /run/sshd/master\nControlPersist yes\n")

	ssh := "ssh " + host.Address()
	fleetRun := "fleet run " + host.Name() + " --workdir /srv/case --"
	untouched, _ := typeLine(host, "true")
	compared := 0
	for line := range strings.SplitSeq(oneLiners, "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		words, fails := strings.CutPrefix(line, "fails ")
		words, whole := strings.CutPrefix(words, "whole ")
		words, refused := strings.CutPrefix(words, "refused ")
		sshWords := words
		if whole {
			sshWords = `"$(printf '%q ' ` + words + `)"`
		}

		want, sshErrors := typeLine(host, ssh+" "+sshWords)
		got, fleetErrors := typeLine(host, fleetRun+" "+words)
		if refused {
			if !got.failed || got.files != untouched.files || !strings.Contains(fleetErrors, "--args exact") {
				t.Errorf("%s: got %+v, want a refusal\n%s", line, got, fleetErrors)
			}
			got, fleetErrors = typeLine(host, "FLEET_ARGS=join "+fleetRun+" "+words)
		}
		if got != want || want.failed != fails {
			t.Errorf("%s\n== ssh\n%+v\n%s== fleet\n%+v\n%s", line, want, sshErrors, got, fleetErrors)
		}
		compared++
	}
	t.Logf("compared %d lines", compared)

	// A host without bash does not let /bin/sh misread the script.
	host.Sh("rm -f /bin/bash /usr/bin/bash /usr/local/bin/bash").OK()
	host.Sh(fleetRun + " 'false &>/dev/null && rm -r data'").Want(2).Has("bash is not installed")
	host.Sh("test -d /srv/case/data").OK()
}

type lineOutcome struct {
	failed        bool
	stdout, files string
}

// typeLine runs a command line on fresh files.
func typeLine(host *lab.Host, line string) (outcome lineOutcome, stderr string) {
	const separator = "== files"
	r := host.Run("bash", "-c", fmt.Sprintf("rm -rf /srv/case; cp -a /srv/fixture /srv/case\n%s\ncode=$?; echo %s; cd /srv/case; %s; exit $code",
		line, separator, listFiles))

	outcome.failed = r.Code != 0
	outcome.stdout, outcome.files, _ = strings.Cut(r.Stdout, separator)
	return outcome, r.Stderr
}
