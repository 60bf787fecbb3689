package patchwire

// Until release 0.6.0, a client drove a rollout, and told the voters how its commands belong together, in the
// field PatchRun. This file reads such commands, which stay stored.
//
// A stored command from before feature level 7 has the same values only in its comment and
// parameters. Only this file knows that encoding, and it ignores the text of a command that has the field.
//
// Apply checks only the field. Package patchrun checks both forms.

import (
	"strings"

	"fleet/node/fleet"
)

// These are tokens in stored commands, not messages. Never reword them.
const (
	canaryToken = "install missing patches: canaries"
	runStart    = " (run "
	runEnd      = ")"

	othersParameter = "FirstSeen" // hosts ignore the entries that do not end with a time
	laterToken      = "later-hosts"
	offlineToken    = "offline-hosts"
)

// Position is the place that a command claims in a client's rollout.
type Position struct {
	Run      fleet.CommandID // the run's first command; empty in that command itself
	Canaries bool            // the command's hosts are the run's canaries
}

// PositionOf decodes a command's position. Use patchrun.FirstCommand to find the run that it really belongs to.
func PositionOf(c *fleet.Command) Position {
	if part := c.PatchRun; part != nil {
		return Position{Run: part.Run, Canaries: part.Canaries}
	}

	phase, run, _ := strings.Cut(c.Comment, runStart)
	return Position{Run: fleet.CommandID(strings.TrimSuffix(run, runEnd)), Canaries: phase == canaryToken}
}

// Others are the hosts of a rollout that its first command does not target.
type Others struct {
	Later   []fleet.NodeID // they get a later command, unless the rollout stops
	Offline []fleet.NodeID // they are skipped
}

// OthersOf decodes the other hosts of a first command. parameter returns the values of a parameter.
func OthersOf(c *fleet.Command, parameter func(c *fleet.Command, name string) []string) (o Others) {
	if part := c.PatchRun; part != nil {
		return Others{Later: part.Later, Offline: part.Offline}
	}

	for _, value := range parameter(c, othersParameter) {
		token, ids, _ := strings.Cut(value, " ")
		for id := range strings.FieldsSeq(ids) {
			switch token {
			case laterToken:
				o.Later = append(o.Later, fleet.NodeID(id))
			case offlineToken:
				o.Offline = append(o.Offline, fleet.NodeID(id))
			}
		}
	}
	return o
}
