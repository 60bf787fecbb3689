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

// Answers collects the state of one command from its watch events. It is not safe for concurrent use.
type Answers struct {
	Command     fleet.CommandID
	Counts      fleet.CommandEvent // the newest
	Final, Open map[fleet.NodeID]fleet.InvocationEvent
	Expected    map[fleet.NodeID]string    // names of the targets, if the caller knows them
	Active      map[fleet.NodeID]*Activity // of running hosts; see Hear
}

// NewAnswers returns the empty state of a command.
func NewAnswers(command fleet.CommandID) *Answers {
	return &Answers{Command: command, Final: map[fleet.NodeID]fleet.InvocationEvent{}, Open: map[fleet.NodeID]fleet.InvocationEvent{}, Active: map[fleet.NodeID]*Activity{}}
}

// Answers returns the final states, without output.
func (d *Detail) Answers() *Answers {
	a := NewAnswers(fleet.CommandID(d.Command.CommandId))
	a.Counts.TargetCount = d.Command.TargetCount
	for _, i := range d.CommandInvocations {
		if IsFinal(i.Status) {
			a.Add(fleet.WatchEvent{Invocation: &fleet.InvocationEvent{InstanceId: fleet.NodeID(i.InstanceId), Name: i.InstanceName,
				Status: i.Status, StatusDetails: i.StatusDetails, Reason: i.TraceOutput, Final: true}})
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
	names := a.Away()
	for id, i := range a.Open {
		names[id] = cmp.Or(i.Name, string(id))
	}
	return slices.Collect(maps.Values(names))
}

// Away returns the expected hosts that are not known to have the command.
func (a *Answers) Away() map[fleet.NodeID]string {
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
	var all []string
	for id, i := range a.Open {
		if i.StatusDetails != fleet.Staged.Details() {
			all = append(all, cmp.Or(i.Name, string(id)))
		}
	}
	return all
}

// Argument returns what names a host on a command line: its name, or its ID if the name is ambiguous.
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
		byState[i.StatusDetails]++
	}
	var parts []string
	for _, state := range slices.SortedFunc(maps.Keys(byState), func(x, y string) int {
		switch success := "Success"; {
		case x == success && y != success:
			return -1
		case y == success && x != success:
			return 1
		}
		return strings.Compare(x, y)
	}) {
		parts = append(parts, fmt.Sprintf("%d %s", byState[state], state))
	}
	if left := a.Counts.TargetCount - len(a.Final); left > 0 {
		parts = append(parts, fmt.Sprintf("%d without an answer yet", left))
	}
	if len(parts) == 0 {
		parts = []string{"no host"}
	}
	return fmt.Sprintf("%s of %d", strings.Join(parts, ", "), a.Counts.TargetCount)
}

// OutputCut lists the hosts that stopped reading output which a background process held open.
func (a *Answers) OutputCut() (hosts []fleet.NodeID) {
	for id, i := range a.Final {
		if fleet.OutputWasCut(i.Reason) {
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

// Hear updates the Activity of a host.
func (a *Answers) Hear(p *fleet.OutputPiece) {
	if _, done := a.Final[p.Next.InstanceId]; done || p.Older {
		return
	}
	n := a.Active[p.Next.InstanceId]
	if n == nil {
		n = &Activity{Name: cmp.Or(p.Name, string(p.Next.InstanceId))}
		a.Active[p.Next.InstanceId] = n
	}
	if p.Started != 0 {
		n.Started = time.Unix(0, p.Started.Nanos())
	}
	for _, b := range [][]byte{p.Stdout, p.Stderr} {
		// A carriage return begins a line anew, as bars of progress do.
		lines := strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' || r == '\r' })
		for _, line := range slices.Backward(lines) {
			if line = strings.TrimSpace(line); line != "" {
				n.Line = line
				break
			}
		}
	}
}
