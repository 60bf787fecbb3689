package review

// A revocation kills the processes of open sessions, and those of a personal account. It does not reach
// a background job that a command, or an earlier session in a shared account, has left on a host. The
// voters do not know whether there is one, so this file lists where there can be, from the command history.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/feature/recordings"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/entry"
)

// An activity is one way in which someone can have started processes.
type activity struct {
	kind    activityKind
	account string // for withGroups, the groups
}

type activityKind int

const (
	inPersonalAccount activityKind = iota
	withGroups                     // in a personal account that had groups such as sudo
	inSharedSession
	inCommand
)

// processConsequences returns what happens to the processes that someone can have left on hosts.
func (a accessChange) processConsequences(who fleet.OperatorName) (all []fleet.Consequence) {
	hosts := a.hostsByActivity(who)
	byKind := func(x, y activity) int {
		return cmp.Or(cmp.Compare(x.kind, y.kind), cmp.Compare(x.account, y.account))
	}
	for _, act := range slices.SortedFunc(maps.Keys(hosts), byKind) {
		all = append(all, act.describe(who, nodeset.Fold(slices.Collect(maps.Keys(hosts[act])))))
	}
	return all
}

// hostsByActivity returns the names of the hosts on which someone was active.
func (a accessChange) hostsByActivity(who fleet.OperatorName) map[activity]map[string]bool {
	since := a.namedSince(who)
	hosts := map[activity]map[string]bool{}
	for _, c := range a.before.AllCommands() {
		if c.Created < since || !slices.Contains(a.before.CommandPeople(c), who) {
			continue
		}

		for _, act := range a.activitiesOf(c, who) {
			for _, id := range c.Targets {
				n := a.before.Node(id)
				if n == nil {
					continue // it has left the fleet
				}
				if hosts[act] == nil {
					hosts[act] = map[string]bool{}
				}
				hosts[act][n.Name] = true
			}
		}
	}
	return hosts
}

// activitiesOf returns the ways in which a command or session of who can have left processes behind.
func (a accessChange) activitiesOf(c *fleet.Command, who fleet.OperatorName) (all []activity) {
	isSession := c.DocumentName == entry.SessionDocument
	switch {
	case !isSession && startsNoJobs(c.DocumentName):
		return nil
	case !isSession:
		return []activity{{inCommand, c.AccountName()}}
	case c.Personal == nil && c.Open():
		return nil // effectOnSession reports it
	case c.Personal == nil:
		return []activity{{inSharedSession, c.AccountName()}}
	}

	// The account outlasts a single lease of its person, such as approved access.
	if a.before.CommandPerson(c) == who && a.endsJobsOf(c) {
		all = append(all, activity{inPersonalAccount, c.AccountName()})
	}
	if len(c.Personal.Groups) > 0 {
		all = append(all, activity{withGroups, strings.Join(c.Personal.Groups, ", ")})
	}
	return all
}

// endsJobsOf reports whether the change ends the access under which a personal session's jobs still run.
// Hosts ask the voters the same question.
func (a accessChange) endsJobsOf(c *fleet.Command) bool {
	if a.before.Node(c.Targets[0]) == nil {
		return false
	}
	_, errBefore := recordings.SessionTerms(a.before, c, a.now)
	_, errAfter := recordings.SessionTerms(a.after, c, a.now)
	return errBefore == nil && errAfter != nil
}

// startsNoJobs reports whether a document is built in, and runs no program that its sender chose.
func startsNoJobs(name string) bool {
	switch name {
	case definition.PatchDocument, document.PatchAssociation, document.HardeningScan, document.Reboot, "AWS-GatherSoftwareInventory":
		return true
	}
	return document.NeedsClient(name)
}

func (act activity) describe(who fleet.OperatorName, hosts string) fleet.Consequence {
	remedy := fmt.Sprintf("to list the sessions: fleet audit ls --operator %s --kind session", who)
	var message string
	switch act.kind {
	case inPersonalAccount:
		message = fmt.Sprintf("this change kills any processes of the personal account %s on %s, such as tmux", act.account, hosts)
		message += "; where the agent is stopped or cut off, that takes up to 15 minutes"
		return fleet.Consequence{Type: "host", Name: hosts, Effect: fleet.EffectEnds, Message: message}
	case withGroups:
		message = fmt.Sprintf("%s had the group %s on %s; what they started outside their account, such as a service, can keep running",
			who, act.account, hosts)
	case inSharedSession:
		message = fmt.Sprintf("%s had earlier sessions on %s as %s; any processes that those left behind, such as tmux, keep running",
			who, hosts, act.account)
	case inCommand:
		message = fmt.Sprintf("%s ran commands on %s as %s; any background jobs that those left behind keep running", who, hosts, act.account)
		remedy = fmt.Sprintf("to list the commands: fleet command ls --operator %s", who)
	}
	return leftover("host", hosts, message, remedy)
}
