//go:build lab && linux

package lab_test

import (
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// manualLast are the pages that change packages, versions, voters or keys, in the order in which they run.
// Only the last may leave the fleet with other hosts or voters than it found.
var manualLast = []string{"patching", "upgrades", "hosts-and-voters", "recovery", "root-key", "incidents"}

// manualApart are the pages that have a fleet of their own, each in a test with a similar name.
var manualApart = []string{"web-server", "rolling-releases", "restore", "new-fleet"}

//go:embed testdata/terminal.py
var terminalScript string

// TestManual runs the examples of the user pages on one fleet, each page from top to bottom.
// To run one page: make test-lab LAB_RUN=TestManual/parameters.
func TestManual(t *testing.T) {
	t.Parallel()
	pages := manualPages(t)
	slices.SortStableFunc(pages, func(a, b manualPage) int {
		return cmp.Compare(slices.Index(manualLast, a.name), slices.Index(manualLast, b.name))
	})
	l := newManualLab(t)
	for _, p := range pages {
		if len(p.steps) > 0 && !slices.Contains(manualApart, p.name) {
			t.Run(p.name, func(t *testing.T) { runManualPage(t, l, p) })
		}
	}
}

func manualPageNamed(t *testing.T, name string) manualPage {
	t.Helper()
	for _, p := range manualPages(t) {
		if p.name == name {
			return p
		}
	}
	t.Fatalf("the manual has no page %s", name)
	return manualPage{}
}

// manualShell runs the command $2 in the directory $1. Variables and the current
// directory carry over to the page's next command on the same host.
//
// Its function adds the flags that make the test quicker, and that readers should not copy.
const manualShell = `exec 2>&1; mkdir -p "$1"; cd "$1"; [ ! -e "$1.env" ] || . "$1.env"
trap '{ export -p; printf "cd %q\n" "$PWD"; } >"$1.env"' EXIT
fleet() {
	case "$1 $2" in
	"patch install") command fleet patch install --watch 1s "${@:3}" ;;
	*) command fleet "$@" ;;
	esac
}
set -a -o pipefail; eval "$2"`

func runManualPage(t *testing.T, l *lab.Lab, p manualPage) {
	l.In(t)
	// The previous page may have just restarted an agent.
	l.Host("ctl1").Fleet("run", "--all", "--", "true").OK().Has(fmt.Sprintf("%d Success of %[1]d", min(6, len(l.Hosts()))))
	runManualSteps(t, l, p)
}

func runManualSteps(t *testing.T, l *lab.Lab, p manualPage) {
	dir := "/root/" + p.name
	actual := map[string]string{}

	// Failures follow the transcript of the page, where the summary of a suite finds them.
	var failures []string
	defer func() {
		for _, failure := range failures {
			t.Error(failure)
		}
	}()

	for _, s := range p.steps {
		h := l.Host(s.host)
		if s.file != "" {
			if !path.IsAbs(s.file) {
				s.file = path.Join(dir, s.file)
			}
			h.RunIn(lab.Input{Stdin: s.text}, "install", "-D", "-m", "644", "/dev/stdin", s.file).OK()
			continue
		}
		command := withActualIDs(s.text, actual)
		asTyped := !s.hidden

		start := time.Now()
		output, code := runManualCommand(h, dir, command, asTyped)
		err := s.verify(output, code, actual)
		if asTyped && len(s.output) == 0 && strings.TrimSpace(output) != "" {
			err = cmp.Or(err, errors.New("the page does not show the output"))
		}
		if err != nil {
			failures = append(failures, fmt.Sprintf("%s:%d: %v\n%s# %s\n%s", p.path, s.line, err, s.host, command, output))
		} else if testing.Verbose() {
			t.Logf("%s:%d: %.1fs\n%s# %s\n%s", p.path, s.line, time.Since(start).Seconds(), s.host, command, output)
		}
	}
}

func runManualCommand(h *lab.Host, dir, command string, onTerminal bool) (output string, code int) {
	args := []string{"bash", "-c", manualShell, "bash", dir, command}
	if !onTerminal {
		r := h.RunIn(lab.Input{Limit: 3 * time.Minute}, args...)
		return r.Stdout + r.Stderr, r.Code
	}

	r := h.RunIn(lab.Input{Limit: 3 * time.Minute}, slices.Concat([]string{"python3", "-c", terminalScript}, args)...)
	return finalScreen(r.Stdout) + r.Stderr, r.Code
}

// manualHost gives a host the account and the service that pages may assume.
const manualHost = `set -e; mkdir -p /media/usb; useradd -m -s /bin/bash deploy
printf '[Service]\nExecStart=/bin/sleep infinity\nExecReload=/bin/true\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/app.service
systemctl enable -q --now app`

// newManualLab builds the fleet that the pages describe. web3 has not joined, and is the apt mirror.
func newManualLab(t *testing.T) *lab.Lab {
	lab.Require(t, "dpkg-deb", "apt-ftparchive", "/usr/bin/python3", "curl", "ssh", "rsync", "openssl", "/usr/sbin/haproxy", "socat", "jq", "gpg")
	const rootKey = "/media/usb/acme.key"
	roles := map[string]string{"ctl": "control", "web": "web", "db": "db"}
	names := []string{"ctl1", "ctl2", "ctl3", "web1", "web2", "db1", "web3"}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 320 << 20})
	ctl1 := l.Host("ctl1")
	p := &patches{t: t, lab: l, desk: l.Host("web3"), hosts: l.Hosts()[:6]}
	p.each(l.Hosts(), func(h *lab.Host) { h.Sh(manualHost).OK() })
	p.publish("mirror")
	p.publish("manual")
	ctl1.Fleet("init", "--name", "acme", "--root-key", rootKey).OK()
	ctl1.Fleet("activation", "create", "--limit", "5", "--token-file", lab.Token).OK()
	p.each(p.hosts, func(h *lab.Host) {
		h.WriteFile("/root/patches.sh", patchesScript)
		h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "/root/patches.sh", "host", "web3", "varnish", "logwatch").OK()
		if h != ctl1 {
			ctl1.CopyTo(h, lab.Token)
			h.Fleet("join", "--token-file", lab.Token).OK()
		}
		ctl1.Fleet("node", "label", h.Name(), "env=prod", "role="+roles[strings.TrimRight(h.Name(), "123")]).OK()
	})
	ctl1.Fleet("quorum", "add", "ctl2", "ctl3", "--root-key", rootKey, "--yes").OK()
	p.publish("manual-updates")
	key := p.desk.Sh(`gpg --batch --passphrase '' --quick-gen-key test@example.org ed25519 sign never >&2 &&
		for dir in /srv/repo/*/; do gpg --clearsign -o $dir/InRelease $dir/Release || exit; done && gpg -a --export`).OK().Stdout
	p.each(p.hosts, func(h *lab.Host) {
		h.RunIn(lab.Input{Stdin: key}, "install", "-m", "644", "/dev/stdin", "/etc/apt/trusted.gpg.d/lab.asc").OK()
	})
	ctl1.CollectInventory()
	return l
}
