//go:build lab && linux

package lab_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// cpu is the CPU time that all processes of the host have used.
func (h *resourceHost) cpu() time.Duration {
	h.t.Helper()
	out := h.Sh(`cd /sys/fs/cgroup; cat *cpuacct*/cpuacct.usage 2>/dev/null || sed -n 's/^usage_usec \(.*\)/\1000/p' cpu.stat`).OK().Stdout
	first, _, _ := strings.Cut(out, "\n")
	n, err := strconv.ParseInt(first, 10, 64)
	if err != nil {
		h.t.Fatal(err)
	}
	return time.Duration(n)
}

// BenchmarkUnchangedResources compares the CPU time of a run that changes none of 40 resources
// with that of Ansible. It counts the whole host: for fleet also the CLI and the voter.
//
//	go test -tags lab -run '^$' -bench UnchangedResources -benchtime 7x ./scripts/lab
func BenchmarkUnchangedResources(b *testing.B) {
	lab.Require(b, "ansible-playbook")
	h := newResourceHost(b)
	document, playbook := "schemaVersion: '2.2'\nmainSteps:\n", "- hosts: all\n  gather_facts: false\n  tasks:\n"
	for i, name := range []string{"lab-secure", "lab-plain", "lab-held", "lab-script", "lab-asks"} {
		h.WriteFile("/etc/systemd/system/"+name+".service", "[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n")
		h.Sh(strings.ReplaceAll("cd /root; echo '{{ .Name }}' >NAME.tmpl; echo '{{ inventory_hostname }}' >NAME.j2; mkdir NAME.d; echo a >NAME.d/a", "NAME", name)).OK()
		forAnsible := strings.NewReplacer("path:", "dest:", "source:", "src:", ".tmpl, template: true, reload: "+name, ".j2")
		for j, r := range [][3]string{
			{"package", "apt", "name: NAME, state: present"},
			{"service", "systemd", "name: NAME, state: started, enabled: true"},
			{"file", "copy", "path: /etc/NAME.txt, content: NAME, owner: root, mode: '0640'"},
			{"user", "user", "name: NAME, shell: /bin/sh"},
			{"group", "group", "name: NAME"},
			{"line", "lineinfile", "path: /etc/NAME.lines, line: NAME, create: true"},
			{"file", "template", "path: /etc/NAME.conf, source: NAME.tmpl, template: true, reload: NAME"},
			{"tree", "copy", "path: /etc/NAME.d, source: NAME.d/"},
		} {
			inputs := strings.ReplaceAll(r[2], "NAME", name)
			document += fmt.Sprintf("- {action: 'fleet:%s', name: %[1]s%d, inputs: {%s}}\n", r[0], 10*i+j, inputs)
			playbook += fmt.Sprintf("  - %s: {%s}\n", r[1], forAnsible.Replace(inputs))
		}
	}
	h.WriteFile("/root/forty.yaml", document)
	h.WriteFile("/root/playbook.yaml", playbook)
	h.Fleet("document", "put", "/root/forty.yaml").OK()
	runFleet := func() lab.Result { return h.slowly("fleet", "run", h.Name(), "--document", "forty").OK() }
	runAnsible := func() lab.Result {
		return h.slowly("env", "LC_ALL=C.UTF-8", "ansible-playbook", "-c", "local", "-i", h.Name()+",", "-e", "ansible_python_interpreter=/usr/bin/python3", "/root/playbook.yaml").OK()
	}
	runFleet()
	runAnsible() // fills caches

	samples := map[string][]time.Duration{}
	measure := func(unit string, run func()) {
		before := h.cpu()
		run()
		samples[unit] = append(samples[unit], h.cpu()-before)
	}
	for b.Loop() {
		measure("fleet-cpu-ms", func() { runFleet().Has(`(?s)(unchanged: .*){40}`) })
		measure("ansible-cpu-ms", func() { runAnsible().Has(`ok=40 +changed=0`) })
		measure("idle-cpu-ms/s", func() { time.Sleep(time.Second) })
	}
	for unit, all := range samples {
		slices.Sort(all)
		b.Logf("%s: %v", unit, all)
		b.ReportMetric(all[len(all)/2].Seconds()*1000, unit)
	}
	b.ReportMetric(0, "ns/op")
}
