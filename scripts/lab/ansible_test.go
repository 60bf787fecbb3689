//go:build lab && linux

package lab_test

// The harness that compares a resource with its Ansible module. The cases are in ansible_*_test.go.

import (
	"cmp"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// ansibleSuite compares one action with Ansible. Its cases run in order, on one host for each tool.
//
// In a case, and in reset and probe, NAME becomes "case" and the case's number, and NUMBER
// becomes 4000 plus that number.
type ansibleSuite struct {
	action, module string
	collections    []string        // from Debian's package ansible, such as ansible/posix
	prepare        func(*lab.Host) // optional; runs once on each host
	reset          string          // script that runs before each case's setup
	probe          string          // script that prints the state and changes nothing
	cases          []ansibleCase
}

type ansibleCase struct {
	name    string
	setup   string            // script that creates the starting state; it runs in the case's folder
	files   map[string]string // files in that folder, beside the document and the playbook
	fleet   string            // the step's inputs, as in "name: NAME, state: absent"
	ansible string            // the module's arguments; by default the same as fleet
	module  string            // replaces the suite's
	probe   string            // replaces the suite's

	want    string // the probe's output after fleet, with single spaces for white space; optional unless differs is set
	fails   string // regular expression for fleet's error; empty if the step succeeds
	differs string // why Ansible's probe output or success is different; empty if both are the same
}

const ansibleLimit = 15 * time.Minute

func ansibleFolder(i int) string { return fmt.Sprintf("/root/case%d/", i) }

func ansibleExpand(i int, text string) string {
	return strings.NewReplacer("NAME", fmt.Sprint("case", i), "NUMBER", strconv.Itoa(4000+i)).Replace(text)
}

func (s ansibleSuite) run(t *testing.T) {
	t.Parallel()
	lab.Require(t, "ansible-playbook")
	l := lab.New(t, lab.Options{Hosts: 2, Systemd: true, Disk: 256 << 20})
	ours, theirs := l.Hosts()[0], l.Hosts()[1]
	for _, h := range l.Hosts() {
		if s.prepare != nil {
			s.prepare(h)
		}
		s.writeCases(h)
	}
	if len(s.collections) > 0 {
		const dir = " ./usr/lib/python3/dist-packages/ansible_collections/"
		theirs.RunIn(lab.Input{Stdin: downloadDebs(t, "ansible"), Limit: ansibleLimit}, "sh", "-ec",
			"cd /tmp; tar x; dpkg-deb --fsys-tarfile ansible_*.deb | tar x -C /"+dir+strings.Join(s.collections, dir)).OK()
	}
	ours.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	theirs.RunIn(lab.Input{Limit: ansibleLimit, Env: []string{"LC_ALL=C.UTF-8", "ANSIBLE_PIPELINING=1"}},
		"ansible-playbook", "-c", "local", "-i", "localhost,", "-e", "ansible_python_interpreter=/usr/bin/python3", "/root/all.yaml").OK()
	for i, c := range s.cases {
		t.Run(c.name, func(t *testing.T) {
			l.In(t)
			got := c.runFleet(t, ours, i)
			failure := strings.TrimSpace(theirs.ReadFile(ansibleFolder(i) + "failure"))
			other := theirs.ReadFile(ansibleFolder(i) + "result")
			t.Logf("fleet: %q; Ansible: %q %.300s", got, other, failure)
			if want := ansibleExpand(i, c.want); (want != "" || c.differs != "") && strings.Join(strings.Fields(got), " ") != want {
				t.Errorf("after fleet: %q, want %q", got, want)
			}
			if same := got == other && (c.fails == "") == (failure == ""); same != (c.differs == "") {
				t.Errorf("same result as Ansible: %v; stated difference: %q", same, c.differs)
			}
		})
	}
}

func (s ansibleSuite) writeCases(h *lab.Host) {
	quote := func(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
	var script strings.Builder
	for i, c := range s.cases {
		dir := ansibleFolder(i)
		write := func(name, text string) {
			fmt.Fprintf(&script, "printf %%s %s | install -D -m 644 /dev/stdin %s\n", quote(ansibleExpand(i, text)), quote(ansibleExpand(i, dir+name)))
		}
		for name, text := range c.files {
			write(name, text)
		}
		write("setup", "set -e; umask 022; export LC_ALL=C; cd "+dir+"\n"+s.reset+"\n"+c.setup)
		write("probe", "exec 2>&1; export LC_ALL=C; cd "+dir+"\n"+cmp.Or(c.probe, s.probe)+"\nexit 0")
		write("NAME.yaml", fmt.Sprintf(`schemaVersion: "2.2"
parameters: {Check: {type: String, default: "False"}}
mainSteps:
- {action: %q, name: step, inputs: {%s, check: "{{ Check }}"}}
`, s.action, c.fleet))
		write("play.yaml", fmt.Sprintf(`- hosts: all
  gather_facts: false
  tasks:
  - raw: sh %ssetup
  - {%s: {%s}, register: r, ignore_errors: true}
  - raw: cd %[1]s; sh probe >result; echo {{ ('error ' ~ r.msg | default('') if r is failed else '') | quote }} >failure
`, dir, cmp.Or(c.module, s.module), cmp.Or(c.ansible, c.fleet)))
		fmt.Fprintf(&script, "echo '- import_playbook: %splay.yaml' >>/root/all.yaml\n", dir)
	}
	h.RunIn(lab.Input{Stdin: script.String()}, "sh", "-e").OK()
}

// runFleet returns the probe's output after the step. A check must predict the run and change
// nothing, and a second run must change nothing.
func (c ansibleCase) runFleet(t *testing.T, h *lab.Host, i int) string {
	slow, dir, name := lab.Input{Limit: ansibleLimit}, ansibleFolder(i), ansibleExpand(i, "NAME")
	probe := func() string { return h.RunIn(slow, "sh", dir+"probe").OK().Stdout }
	run := func(check string) lab.Result {
		return h.RunIn(slow, "fleet", "run", h.Name(), "--document", name, "Check="+check)
	}
	h.RunIn(slow, "sh", dir+"setup").OK()
	h.Fleet("document", "put", dir+name+".yaml").OK()
	before, check := probe(), run("True")
	if now := probe(); now != before {
		t.Errorf("the check changed %q to %q", before, now)
	}
	first, after, second := run("False"), probe(), run("False")
	if now := probe(); now != after {
		t.Errorf("the second run changed %q to %q", after, now)
	}
	if c.fails != "" {
		first.Want(2).Has(ansibleExpand(i, c.fails))
		second.Want(2)
		return after
	}
	changed := strings.Contains("\n"+first.OK().Stdout, "\nchanged: ")
	if changed != strings.Contains(check.OK().Stdout, "would change: ") || !changed && after != before {
		t.Errorf("from %q to %q, the check and the run reported:\n%s%s", before, after, check.Stdout, first.Stdout)
	}
	second.OK().Has(`(?m)^unchanged: `)
	return after
}

// downloadDebs returns a tar archive of a Debian package and the dependencies that this machine lacks.
func downloadDebs(t *testing.T, name string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command("sh", "-ec", `apt-get download $(apt-get install -s --reinstall --no-install-recommends "$0" | awk '/^Inst/ {print $2}') >&2; tar c *.deb`, name)
	cmd.Dir, cmd.Stderr = t.TempDir(), &stderr
	archive, err := cmd.Output()
	if err != nil {
		t.Fatalf("download %s: %v\n%s", name, err, &stderr)
	}
	return string(archive)
}
