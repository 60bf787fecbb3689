package sessions

// A View combines the records of a session: the command that opened it, that command's invocation on
// the host, and the summary that the host sends to the voters. Any of them can be missing. An emergency
// session never has a command, and an "archived" session is one whose command is no longer stored.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/clientaddr"
	"fleet/node/operator/run"
	"fleet/node/protocol/sessionwire"
	"fleet/node/ssm"
)

const (
	// Statuses of sessions that have no command.
	sessionEmergency = "Emergency"
	sessionArchived  = "Archived"

	// Endings that a host does not report itself.
	EndingOpen = "open"
	Unknown    = "unknown"
)

// View is one session.
type View struct {
	CommandId  string        `json:"CommandId"`
	InstanceId string        `json:"InstanceId"`
	Name       string        `json:"Name"`
	User       string        `json:"User"`
	Operator   string        `json:"Operator"`
	Reason     string        `json:"Reason,omitempty"`
	Began      fleet.Instant `json:"Began"`
	Ended      fleet.Instant `json:"Ended,omitempty"`
	Status     string        `json:"Status"`
	Why        string        `json:"Why,omitempty"` // why the session ended, if its user did not end it
	Did        []string      `json:"Did,omitempty"` // session events; List returns only the first ones, and only after the session ends

	Seconds   float64 `json:"Seconds,omitempty"`
	ExitCode  *int    `json:"ExitCode"`
	Signal    string  `json:"Signal,omitempty"`
	Ending    string  `json:"Ending"`
	Source    string  `json:"Source"`
	Recorded  string  `json:"Recorded"`
	Emergency bool    `json:"Emergency"`

	Person         string `json:"Person,omitempty"`         // Operator, or who issued or requested that lease
	ClaimedAddress string `json:"ClaimedAddress,omitempty"` // the client of a gateway or console; voters cannot verify it

	Approval fleet.CommandApproval `json:"Approval,omitzero"`
}

// Failed reports whether a session never started, or ended because of a fault. The exit
// codes of its programs do not matter.
func (v *View) Failed() bool {
	switch sessionwire.Ending(v.Ending) {
	case sessionwire.Denied, sessionwire.RecordingFailed, sessionwire.LoginLost:
		return true
	case Unknown, "":
		// The host has not reported how the session ended, so go by the status of its command.
		harmless := []string{"Success", "Cancelled", sessionArchived, sessionEmergency}
		return v.Ended != 0 && !slices.Contains(harmless, v.Status)
	}
	return false
}

// hasStarted reports whether a session is known to have opened, even if its summary is lost, as after a restore.
func (v *View) hasStarted() bool {
	return v.Status == "Success" || v.Seconds > 0 || len(v.Did) > 0
}

// viewOfSummary describes a session that has no command.
func viewOfSummary(m fleet.SessionSummary) View {
	s := View{
		CommandId:      string(m.CommandId),
		InstanceId:     string(m.InstanceId),
		Name:           m.Name,
		User:           m.User,
		Operator:       m.Operator,
		Reason:         m.Reason,
		Began:          m.Began,
		Status:         sessionArchived,
		Did:            splitEvents(m.Events),
		Emergency:      m.Emergency,
		Person:         m.Person,
		ClaimedAddress: m.ClaimedAddress,
	}
	if m.Emergency {
		s.Status = sessionEmergency
	}

	// An archived session has ended, even if its host never reported how. An emergency session is
	// open until its host reports an ending.
	if m.Ending != "" || !m.Emergency {
		s.Ended = fleet.InstantOf((m.Began + fleet.Instant(m.Seconds)).Nanos())
	}
	s.addSummary(m)
	return s
}

// viewOfCommand describes a session as far as its command does. See addInvocations for the rest.
func viewOfCommand(cmd *ssm.Command) View {
	s := View{
		CommandId:      cmd.CommandId,
		User:           cmp.Or(cmd.PersonalAccount, cmd.RunAs, "root"),
		Operator:       cmd.Operator,
		Person:         cmd.Person,
		ClaimedAddress: clientaddr.InComment(cmd.Comment),
		Reason:         strings.Join(cmd.Parameters["reason"], " "),
		Began:          fleet.InstantOf(cmd.RequestedDateTime.Nanos()),
		Status:         cmp.Or(cmd.StatusDetails, cmd.Status),
	}
	if run.IsFinal(cmd.Status) {
		s.Ended = s.Began // fallback if the host reports no end time; the session may never have started
	}
	return s
}

// addSummary adds what the host reported; m is zero if it reported nothing.
func (v *View) addSummary(m fleet.SessionSummary) {
	v.Seconds = cmp.Or(m.Seconds, v.Seconds)
	v.ExitCode = m.ExitCode
	v.Signal = m.Signal
	v.Approval = m.Approval
	v.Source = cmp.Or(m.Source, Unknown)
	v.Recorded = cmp.Or(m.Recorded, Unknown)

	v.Ending = cmp.Or(m.Ending, Unknown)
	if m.Ending == "" && v.Ended == 0 {
		v.Ending = EndingOpen
	}
}

// addInvocation adds what the result of the session's command shows.
func (v *View) addInvocation(inv *ssm.CommandInvocation) {
	v.InstanceId = inv.InstanceId
	v.Name = cmp.Or(inv.InstanceName, inv.InstanceId)
	v.Why = inv.TraceOutput

	for _, step := range inv.CommandPlugins {
		started := step.ResponseStartDateTime.Nanos()
		finished := step.ResponseFinishDateTime.Nanos() // 0 while the session is open
		v.Ended = max(v.Ended, fleet.InstantOf(finished))
		v.Seconds = max(0, time.Duration(finished-started).Seconds())
		v.Did = splitEvents(step.Output)
	}
}

// splitEvents splits a session's output into its event lines.
func splitEvents(output string) []string {
	return slices.DeleteFunc(strings.Split(output, "\n"), func(line string) bool { return line == "" })
}
