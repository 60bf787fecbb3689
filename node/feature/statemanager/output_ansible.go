package statemanager

// The tasks of a playbook, read from Ansible's output.

import (
	"slices"

	"fleet/node/lib/lazyregexp"
)

var (
	ansibleTask   = lazyregexp.New(`^(?:TASK|RUNNING HANDLER) \[(.*?)(?:\][ *]*)?\s*$`) // a long line is cut
	ansibleResult = lazyregexp.New(`^(changed|fatal|failed): \[localhost[\] ]`)
	ansibleRecap  = lazyregexp.New(`^\S+ +: ok=\d+ +changed=(\d+) (.*failed=[1-9])?`) // a host's line below "PLAY RECAP"
)

const maxTasks = 1000 // changed tasks that a play keeps

// play tracks the tasks in a playbook's output. It keeps only task names, because task
// messages can contain secrets.
type play struct {
	task, fatal string // the current task, and the last one that reported a failure
	changed     []string
	failed      string // copied from fatal once the recap confirms that the failure was not ignored or rescued
}

// read reports whether a line is Ansible's. For a recap, it returns the changes.
func (p *play) read(line string) (changes []string, ansible bool) {
	if m := ansibleTask.FindStringSubmatch(line); m != nil {
		p.task = clean(m[1], maxLine)
		return nil, true
	}

	if m := ansibleResult.FindStringSubmatch(line); m != nil {
		name := "Ansible task: " + p.task
		if m[1] != "changed" {
			p.fatal = p.task
		} else if p.task != "" && len(p.changed) < maxTasks && !slices.Contains(p.changed, name) { // a loop has a line per item
			p.changed = append(p.changed, name)
		}
		return nil, true
	}

	m := ansibleRecap.FindStringSubmatch(line)
	if m == nil {
		return nil, false
	}
	changedCount, failures := m[1], m[2]
	if failures != "" {
		p.failed = p.fatal
	}
	if changedCount != "0" {
		changes = p.changed
		if len(changes) == 0 {
			changes = []string{"Ansible tasks: " + changedCount}
		}
	}
	*p = play{failed: p.failed}
	return changes, true
}
