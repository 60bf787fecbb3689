package patchwire

// A client that drives a rollout tells the voters how its commands belong together, in the field
// PatchRun. A stored command from before feature level 7 has the same values only in its comment and
// parameters. Only this file knows that encoding, and it ignores the text of a command that has the field.
//
// Apply checks only the field. Package patchrun checks both forms.

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/ssm"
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

// Comment encodes p as a command's comment. It includes the description unless p.Canaries is set.
func (p Position) Comment(description string) string {
	comment := description
	if p.Canaries {
		comment = canaryToken
	}
	if p.Run != "" {
		comment += runStart + string(p.Run) + runEnd
	}
	return comment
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

// Field returns the field PatchRun of a request. Only a run's first command lists the other hosts.
func (p Position) Field(o Others) *ssm.PatchRunPart {
	part := &ssm.PatchRunPart{Run: string(p.Run), Canaries: p.Canaries}
	if p.Run == "" {
		part.Later = idStrings(o.Later)
		part.Offline = idStrings(o.Offline)
	}
	return part
}

func idStrings(hosts []fleet.NodeID) (ids []string) {
	for _, id := range hosts {
		ids = append(ids, string(id))
	}
	return ids
}
