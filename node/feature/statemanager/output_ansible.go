package statemanager

// This file finds the skipped plays, and the changed and failed tasks, in the output of
// ansible-playbook. It recognizes their headings, their results, and the recap at the end of a playbook.
//
//	PLAY [Databases] ***************
//	skipping: no hosts matched
//	PLAY [Web servers] *************
//	TASK [Install nginx] ***********
//	changed: [web1]
//	web1 : ok=3 changed=1 unreachable=0 failed=0
//
// This example yields the change "Ansible task: Install nginx" when the recap is read.

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var (
	ansiblePlay   = lazyregexp.New(`^PLAY \[(.*?)(?:\][ *]*)?\s*$`)
	ansibleSkip   = lazyregexp.New(`^skipping: no hosts matched\s*$`)
	ansibleTask   = lazyregexp.New(`^(?:TASK|RUNNING HANDLER) \[(.*?)(?:\][ *]*)?\s*$`) // a truncated line lacks the "]"
	ansibleResult = lazyregexp.New(`^(changed|fatal|failed): \[([^\] ]+)[\] ]`)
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

	// Outside a task, a line such as "changed: [main] section" comes from a script.
	if m := ansibleResult.FindStringSubmatch(line); m != nil && (p.task != "" || m[2] == "localhost") {
		if result := m[1]; result == "changed" {
			p.addChangedTask()
		} else {
			p.fatal = p.task
		}
		return nil, true
	}

	if m := ansibleRecap.FindStringSubmatch(line); m != nil {
		changedCount := m[1]
		hasFailures := m[2] != ""
		return p.finish(changedCount, hasFailures), true
	}
	return nil, false
}

// addChangedTask records that the current task changed something.
func (p *play) addChangedTask() {
	if p.task == "" || len(p.changed) >= maxTasks {
		return
	}

	// A task with a loop prints a result for each item.
	name := "Ansible task: " + p.task
	if !slices.Contains(p.changed, name) {
		p.changed = append(p.changed, name)
	}
}

// finish returns the changes of a playbook that has printed its recap, and resets p for the next one.
func (p *play) finish(changedCount string, hasFailures bool) (changes []string) {
	if hasFailures {
		p.failed = p.fatal
	}
	if changedCount != "0" {
		changes = p.changed
		if len(changes) == 0 { // the output did not name the tasks
			changes = []string{"Ansible tasks: " + changedCount}
		}
	}

	*p = play{failed: p.failed} // the run's status still needs the failure
	return changes
}

// skippedPlays tracks the plays that matched no host, in all the playbooks of a run.
type skippedPlays struct {
	current          string
	started, skipped int
	names            []string // of the first maxChanges skipped plays
}

func (s *skippedPlays) read(line string) {
	if m := ansiblePlay.FindStringSubmatch(line); m != nil {
		s.current = clean(m[1], maxLine)
		s.started++
	} else if ansibleSkip.MatchString(line) && s.skipped < s.started {
		s.skipped++
		if len(s.names) < maxChanges {
			s.names = append(s.names, s.current)
		}
	}
}

// all reports whether Ansible skipped every play, and so checked nothing.
func (s *skippedPlays) all() bool { return s.skipped > 0 && s.skipped == s.started }

// describe returns the reason for a run's status, or "" if no play was skipped.
func (s *skippedPlays) describe() string {
	switch {
	case s.skipped == 0:
		return ""
	case s.all():
		return "no Ansible play matches this host: " + strings.Join(s.names, ", ")
	}
	return "Ansible plays for other hosts were skipped: " + strings.Join(s.names, ", ")
}
