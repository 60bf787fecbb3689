package run

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

// Answers collects the state of one command from its watch events. A host's "answer" is its final
// result. Answers is not safe for concurrent use.
type Answers struct {
	Command fleet.CommandID
	Counts  fleet.CommandEvent // the latest counters

	// Final has the result of each host that has finished, and Open has the latest event of each
	// unfinished one. A host for which no event has arrived is in neither.
	Final, Open map[fleet.NodeID]fleet.InvocationEvent

	Expected map[fleet.NodeID]string    // names of the targets, if the caller knows them
	Active   map[fleet.NodeID]*Activity // latest output of each running host; see RecordOutput
	Reboot   RebootKind                 // selects the advice for failures; see RebootOf

	Offline map[fleet.NodeID]time.Duration // see Command.Offline; nil if the caller did not send the command
}

// NewAnswers returns the empty state of a command.
func NewAnswers(command fleet.CommandID) *Answers {
	return &Answers{
		Command: command,
		Final:   map[fleet.NodeID]fleet.InvocationEvent{},
		Open:    map[fleet.NodeID]fleet.InvocationEvent{},
		Active:  map[fleet.NodeID]*Activity{},
	}
}

// Answers returns the final states, without output.
func (d *Detail) Answers() *Answers {
	a := NewAnswers(fleet.CommandID(d.Command.CommandId))
	a.Counts.TargetCount = d.Command.TargetCount
	a.Reboot = RebootOf(d.Command.DocumentName, d.Command.Parameters)

	for _, i := range d.CommandInvocations {
		if IsFinal(i.Status) {
			a.Add(fleet.WatchEvent{Invocation: &fleet.InvocationEvent{
				InstanceId:    fleet.NodeID(i.InstanceId),
				Name:          i.InstanceName,
				Status:        i.Status,
				StatusDetails: i.StatusDetails,
				Reason:        i.TraceOutput,
				ReasonCodes:   fleet.ReasonCodesOf(&i),
				Final:         true,
			}})
		}
	}
	return a
}

// Add records an event.
func (a *Answers) Add(e fleet.WatchEvent) {
	if e.Command != nil {
		a.Counts = *e.Command
	}
	if i := e.Invocation; i != nil {
		delete(a.Open, i.InstanceId)
		if i.Final {
			a.Final[i.InstanceId] = *i
			delete(a.Active, i.InstanceId)
		} else {
			a.Open[i.InstanceId] = *i
		}
	}
}

// Missing returns the names of the hosts that have not answered, as far as known.
func (a *Answers) Missing() []string {
	names := a.Undelivered()
	for id, i := range a.Open {
		names[id] = cmp.Or(i.Name, string(id))
	}
	return slices.Collect(maps.Values(names))
}

// Undelivered returns the expected hosts that are not known to have received the command.
func (a *Answers) Undelivered() map[fleet.NodeID]string {
	names := map[fleet.NodeID]string{}
	for id, name := range a.Expected {
		_, open := a.Open[id]
		if _, answered := a.Final[id]; !answered && !open {
			names[id] = name
		}
	}
	return names
}

// Busy returns the missing hosts, except those that wait for a concurrency slot.
func (a *Answers) Busy() []string {
	if a.Counts.StagedCount == 0 {
		return a.Missing()
	}

	// Some hosts are "staged": they wait for a slot. A host without an event could be one of
	// them, so count only those that are known to be in another state.
	var all []string
	for id, i := range a.Open {
		if i.StatusDetails != fleet.Staged.Details() {
			all = append(all, cmp.Or(i.Name, string(id)))
		}
	}
	return all
}

// Argument returns how to specify a host on a command line: its name, or its ID if the name is
// ambiguous.
func (a *Answers) Argument(i fleet.InvocationEvent) string {
	for id, other := range a.Final {
		if other.Name == i.Name && id != i.InstanceId {
			return string(i.InstanceId)
		}
	}
	return cmp.Or(i.Name, string(i.InstanceId))
}

// Labels returns the display name of each host that answered: its name, with the ID if it is ambiguous.
func (a *Answers) Labels() map[fleet.NodeID]string {
	times := map[string]int{}
	for _, i := range a.Final {
		times[i.Name]++
	}

	labels := make(map[fleet.NodeID]string, len(a.Final))
	for id, i := range a.Final {
		switch {
		case i.Name == "":
			labels[id] = string(id)
		case times[i.Name] > 1:
			labels[id] = fmt.Sprintf("%s(%s)", i.Name, id)
		default:
			labels[id] = i.Name
		}
	}
	return labels
}

// Sorted returns the final answers by name.
func (a *Answers) Sorted() []fleet.InvocationEvent {
	all := slices.AppendSeq([]fleet.InvocationEvent{}, maps.Values(a.Final))
	slices.SortFunc(all, func(x, y fleet.InvocationEvent) int {
		return cmp.Or(nodeset.Compare(x.Name, y.Name), strings.Compare(string(x.InstanceId), string(y.InstanceId)))
	})
	return all
}

// Totals returns a summary such as "17 Success, 1 Failed of 18".
func (a *Answers) Totals() string {
	byState := map[string]int{}
	for _, i := range a.Final {
		byState[stateName(i)]++
	}

	var parts []string
	if n := byState["Success"]; n > 0 {
		parts = append(parts, fmt.Sprintf("%d Success", n))
		delete(byState, "Success")
	}
	for _, state := range slices.Sorted(maps.Keys(byState)) {
		parts = append(parts, fmt.Sprintf("%d %s", byState[state], state))
	}
	if left := a.Counts.TargetCount - len(a.Final); left > 0 {
		parts = append(parts, fmt.Sprintf("%d with no result yet", left))
	}
	return fmt.Sprintf("%s of %d", cmp.Or(strings.Join(parts, ", "), "no host"), a.Counts.TargetCount)
}

// OutputCut lists the hosts that stopped reading output which a background process held open.
func (a *Answers) OutputCut() (hosts []fleet.NodeID) {
	for id, i := range a.Final {
		if i.Has(fleet.OutputCut) {
			hosts = append(hosts, id)
		}
	}
	slices.Sort(hosts)
	return hosts
}

// Activity is the last line that a running host wrote.
type Activity struct {
	Name, Line string
	Started    time.Time
}

// RecordOutput updates a host's Activity from a piece of live output.
func (a *Answers) RecordOutput(p *fleet.OutputPiece) {
	id := p.Next.InstanceId
	if _, finished := a.Final[id]; finished {
		return
	}

	activity := a.Active[id]
	if activity == nil {
		activity = &Activity{Name: cmp.Or(p.Name, string(id))}
		a.Active[id] = activity
	}
	if p.Started != 0 {
		activity.Started = time.Unix(0, p.Started.Nanos())
	}
	activity.Line = cmp.Or(lastNonBlankLine(p.Stderr), lastNonBlankLine(p.Stdout), activity.Line)
}

// lastNonBlankLine returns the last line of output that has text, or "". A carriage return counts
// as a line break, since progress bars use it to redraw: "10%\r20%\n" yields "20%".
func lastNonBlankLine(output []byte) string {
	lines := strings.FieldsFunc(string(output), func(r rune) bool { return r == '\n' || r == '\r' })
	for _, line := range slices.Backward(lines) {
		if text := strings.TrimSpace(line); text != "" {
			return text
		}
	}
	return ""
}
