package statemanager

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
)

func TestOutput(t *testing.T) {
	const play = "changed: [localhost]\nPLAY RECAP ***\nlocalhost   : ok=3    changed=2    unreachable=0\n"
	const tasks = "TASK [web : Copy [a]] ***\nchanged: [localhost] => (item=secret)\nchanged: [localhost -> db] => (item=secret)\n" +
		"TASK [Idle] ***\nok: [localhost]\nRUNNING HANDLER [Reload] ***\nfatal: [localhost]: FAILED! => secret\nlocalhost : ok=2 changed=1 unreachable=0 failed="
	const copied = "Ansible task: web : Copy [a]"
	const skipped = "PLAY [Databases] ***\nskipping: no hosts matched\n"
	const named = "PLAY [Web] ***\nTASK [Copy] ***\nchanged: [web1]\nweb1 : ok=1 changed=1 unreachable=0 failed=0\n"
	const skipNote = "Ansible plays for other hosts were skipped: Databases"
	failed := runcmd.Outcome{State: fleet.Failed, Code: 2}
	partial := runcmd.Outcome{Unsupported: "step a"}
	for name, test := range map[string]struct {
		stdout, stderr, check string // "|" ends a step
		outcome               runcmd.Outcome
		status                fleet.SyncStatus
		changes, reason       string
	}{
		"silent":               {status: fleet.SyncInSync},
		"not at a line start":  {stdout: "unchanged: a\n changed: b\n", stderr: "changed: c\n", status: fleet.SyncInSync},
		"changes":              {stdout: "changed: a\r\nchanged: \x1b[0m\tb", status: fleet.SyncCorrected, changes: "a,[0m b"},
		"step without newline": {stdout: "text|changed: a\n", status: fleet.SyncCorrected, changes: "a"},
		"check":                {stdout: "changed: a\nwould change: b\n", status: fleet.SyncDrifted, changes: "a,b"},
		"many":                 {stdout: strings.Repeat("changed: a\n", 12), status: fleet.SyncCorrected, changes: strings.Repeat("a,", 10) + "and 2 more"},
		"Ansible":              {stdout: play, status: fleet.SyncCorrected, changes: "Ansible tasks: 2"},
		"Ansible check":        {stdout: play, check: "True", status: fleet.SyncDrifted, changes: "Ansible tasks: 2"},
		"Ansible task":         {stdout: tasks + "0", check: "True", status: fleet.SyncDrifted, changes: copied},
		"Ansible failure":      {stdout: tasks + "1", outcome: failed, status: fleet.SyncFailed, changes: copied, reason: "Ansible task failed: Reload; without force_handlers, Ansible never runs the handlers of the earlier changes"},
		"ignored failure":      {stdout: tasks + "0", outcome: failed, status: fleet.SyncFailed, changes: copied, reason: "exit code 2"},
		"Ansible in sync":      {stdout: "localhost : ok=3 changed=0 unreachable=0\n", status: fleet.SyncInSync},
		"named host":           {stdout: named, status: fleet.SyncCorrected, changes: "Ansible task: Copy"},
		"script with brackets": {stdout: "changed: [main] section\n", status: fleet.SyncCorrected, changes: "[main] section"},
		"skipped play":         {stdout: skipped + "PLAY [Web] ***\n", status: fleet.SyncInSync, reason: skipNote},
		"skipped and changed":  {stdout: skipped + named, status: fleet.SyncCorrected, changes: "Ansible task: Copy", reason: skipNote},
		"every play skipped":   {stdout: skipped, status: fleet.SyncFailed, reason: "no Ansible play matches this host: Databases"},
		"exit code":            {stdout: "changed: a\n", outcome: runcmd.Outcome{State: fleet.Failed, Code: 3}, status: fleet.SyncFailed, changes: "a", reason: "exit code 3"},
		"timeout":              {outcome: runcmd.Outcome{State: fleet.ExecutionTimedOut, Reason: "late"}, status: fleet.SyncFailed, reason: "late"},
		"interrupted":          {outcome: runcmd.Outcome{State: fleet.Interrupted, Reason: "crash"}, status: fleet.SyncUnknown, reason: "crash"},
		"skipped":              {outcome: runcmd.Outcome{Skipped: true, Reason: "platform"}, status: fleet.SyncUnknown, reason: "platform"},
		"remark":               {outcome: runcmd.Outcome{Remark: "line 1"}, status: fleet.SyncInSync, reason: "line 1"},
		"unsupported step":     {outcome: partial, status: fleet.SyncUnknown, reason: "step a"},
		"unsupported, changed": {stdout: "changed: b", outcome: partial, status: fleet.SyncUnknown, changes: "b", reason: "step a"},
		"unsupported, drifted": {stdout: "would change: b", outcome: partial, status: fleet.SyncDrifted, changes: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			out := newOutput(map[string][]string{"Check": {test.check}})
			o := out.observer(func(runcmd.Outcome) {})
			for step := range strings.SplitSeq(test.stdout, "|") {
				o.StepEnded()
				_, _ = io.WriteString(o.Stdout, step)
			}
			_, _ = io.WriteString(o.Stderr, test.stderr)
			test.outcome.State = cmp.Or(test.outcome.State, fleet.Success)
			o.Done(test.outcome)
			changes, _ := out.result()
			if status, reason := out.status(test.outcome); status != test.status || reason != test.reason || strings.Join(changes, ",") != test.changes {
				t.Errorf("got %s, %q, %q", status, reason, changes)
			}
		})
	}
}

// FuzzOutput requires a bounded, printable result that does not depend on the size of the writes.
func FuzzOutput(f *testing.F) {
	f.Add([]byte("changed: "+strings.Repeat("é", maxTail)+"\nwould change: \x1b\xff\nh : ok=1 changed=1 x"), uint8(2))
	f.Fuzz(func(t *testing.T, b []byte, size uint8) {
		var whole, pieces output
		whole.writeStdout(b)
		for piece := range slices.Chunk(b, int(size)+1) {
			pieces.writeStdout(piece)
		}
		changes, tail := whole.result()
		if other, otherTail := pieces.result(); !slices.Equal(changes, other) || tail != otherTail {
			t.Errorf("%q in one write, %q in pieces", changes, other)
		}
		if len(changes) > maxChanges+1 || len(tail) > maxTail || !utf8.ValidString(tail) || slices.ContainsFunc(changes, func(c string) bool {
			return len(c) > maxLine || !utf8.ValidString(c) || strings.ContainsFunc(c, unicode.IsControl)
		}) {
			t.Errorf("changes %q, tail %q", changes, tail)
		}
	})
}
