package statemanager

// This file extracts the changes that a run made from its output. A step reports each change as a
// line on stdout that starts with fleet.ChangedPrefix. A step that only checks the host uses
// fleet.WouldChangePrefix instead; a difference that remains is called drift. Ansible has its own
// format, which the type play parses.

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
)

// Limits on the output stored for a run.
const (
	maxChanges = 10
	maxLine    = 160 // bytes per change
	maxReason  = 256
	maxTail    = 2 << 10

	// maxRawLine is how much of a line is parsed. It leaves room for a prefix, and for what clean removes.
	maxRawLine = 2 * maxLine
)

// output keeps the reported changes and the end of a run's output.
type output struct {
	checks bool // the parameter Check is set, so Ansible only pretends to change something

	mu   sync.Mutex // guards what follows
	tail []byte     // the last maxTail bytes of stdout and stderr together
	line []byte     // the start of the unfinished line of stdout
	report
	play    play
	skipped skippedPlays
}

// report is the changes that a run has printed.
type report struct {
	Changes []string `msgpack:"c"`
	Omitted int      `msgpack:"o,omitempty"`
	Changed bool     `msgpack:"ch,omitempty"`
	Drifted bool     `msgpack:"d,omitempty"`
}

// reported returns the report so far.
func (o *output) reported() report {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.report
}

type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) {
	f(b)
	return len(b), nil
}

func newOutput(parameters map[string][]string) *output {
	isTrue := func(v string) bool { return strings.EqualFold(v, "true") }
	check := slices.Concat(parameters["Check"], parameters["check"]) // AWS-RunAnsiblePlaybook has the second
	return &output{checks: slices.ContainsFunc(check, isTrue)}
}

func (o *output) observer(done func(runcmd.Outcome)) runcmd.Observer {
	return runcmd.Observer{Stdout: writerFunc(o.writeStdout), Stderr: writerFunc(o.keep), StepEnded: o.endLine, Done: done}
}

// keep appends b to the tail, and drops the oldest bytes beyond maxTail.
func (o *output) keep(b []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if len(b) > maxTail {
		b = b[len(b)-maxTail:]
	}
	o.tail = append(o.tail, b...)
	if excess := len(o.tail) - maxTail; excess > 0 {
		o.tail = slices.Delete(o.tail, 0, excess)
	}
}

// writeStdout takes the next bytes of stdout, which can start or end in the middle of a line.
func (o *output) writeStdout(b []byte) {
	o.keep(b)

	o.mu.Lock()
	defer o.mu.Unlock()
	for line := range bytes.Lines(b) {
		room := maxRawLine - len(o.line)
		o.line = append(o.line, line[:min(len(line), room)]...)
		if line[len(line)-1] == '\n' {
			o.endLineLocked()
		}
	}
}

func (o *output) endLine() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.endLineLocked()
}

func (o *output) endLineLocked() {
	line := string(o.line)
	o.line = o.line[:0]
	o.skipped.read(line)

	// Ansible comes first, because its lines also start with "changed: ". Its changed tasks are
	// returned all at once, for the recap at the end of the playbook.
	if tasks, isAnsible := o.play.read(line); isAnsible {
		for _, task := range tasks {
			if o.checks {
				o.Drifted = true
			} else {
				o.Changed = true
			}
			o.listChangeLocked(task)
		}
		return
	}

	if change, ok := strings.CutPrefix(line, fleet.ChangedPrefix); ok {
		o.Changed = true
		o.listChangeLocked(change)
	} else if change, ok := strings.CutPrefix(line, fleet.WouldChangePrefix); ok {
		o.Drifted = true
		o.listChangeLocked(change)
	}
}

func (o *output) listChangeLocked(change string) {
	if len(o.Changes) < maxChanges {
		o.Changes = append(o.Changes, clean(change, maxLine))
	} else {
		o.Omitted++
	}
}

// result returns the changes and the end of the output.
func (o *output) result() (changes []string, tail string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.endLineLocked()
	changes = o.Changes
	if o.Omitted > 0 {
		changes = append(slices.Clip(changes), fmt.Sprintf("and %d more", o.Omitted))
	}
	return changes, strings.ToValidUTF8(string(o.tail), "")
}

// status derives the sync status of a run. Call it after result, which parses an unfinished last line.
func (o *output) status(outcome runcmd.Outcome) (_ fleet.SyncStatus, reason string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	switch {
	case outcome.State == fleet.Failed && o.play.failed != "" && o.Changed:
		return fleet.SyncFailed, "Ansible task failed: " + o.play.failed + "; without force_handlers, Ansible never runs the handlers of the earlier changes"
	case outcome.State == fleet.Failed && o.play.failed != "":
		return fleet.SyncFailed, "Ansible task failed: " + o.play.failed
	case outcome.State == fleet.Failed && outcome.Reason == "":
		return fleet.SyncFailed, fmt.Sprintf("exit code %d", outcome.Code)
	case outcome.State == fleet.Failed || outcome.State == fleet.ExecutionTimedOut:
		return fleet.SyncFailed, outcome.Reason
	case outcome.State != fleet.Success || outcome.Skipped:
		return fleet.SyncUnknown, outcome.Reason
	case o.Drifted:
		return fleet.SyncDrifted, ""
	case outcome.Unsupported != "":
		// The steps that ran can prove drift, but not that the whole document is in sync.
		return fleet.SyncUnknown, outcome.Unsupported
	case o.skipped.all():
		return fleet.SyncFailed, o.skipped.describe() // ansible-playbook itself exits with 0
	case o.Changed:
		return fleet.SyncCorrected, cmp.Or(o.skipped.describe(), outcome.Remark)
	}
	return fleet.SyncInSync, cmp.Or(o.skipped.describe(), outcome.Remark)
}

// clean returns text as one line of at most limit bytes.
func clean(text string, limit int) string {
	words := strings.FieldsFunc(strings.ToValidUTF8(text, ""), func(r rune) bool { return r == ' ' || unicode.IsControl(r) })
	text = strings.Join(words, " ")
	if len(text) > limit {
		text = strings.ToValidUTF8(text[:limit-3], "") + "..."
	}
	return text
}
