package coverage

// A survey lists the fleet's unattended work, such as maintenance windows, with the hosts that each
// piece covers or leaves out. This file presents it to one reader, as warnings and API results.
// The reader's roles can hide hosts, whose names must not appear in either.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
)

// Sees reports whether a reader may know of a host.
type Sees func(fleet.NodeID) bool

// Limits of node sets, in bytes.
const (
	maxNames  = 200     // in a message
	maxListed = 2 << 20 // in all views of a survey together
)

// describe names hosts within about limit bytes. It only counts those that the reader may not see.
// An example is "web[1-3] and 2 hosts that you cannot see".
func (sees Sees) describe(hosts []*fleet.Node, limit int) string {
	var names, parts []string
	for _, n := range hosts {
		if sees(n.ID) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)

	if text := nodeset.Fold(names); len(text) > limit {
		parts = append(parts, fleet.FewOf(names))
	} else if text != "" {
		parts = append(parts, text)
	}
	if hidden := len(hosts) - len(names); hidden == 1 {
		parts = append(parts, "1 host that you cannot see")
	} else if hidden > 1 {
		parts = append(parts, fmt.Sprintf("%d hosts that you cannot see", hidden))
	}
	return strings.Join(parts, " and ")
}

// OutsideRoles is why a host that matches is left out.
func OutsideRoles(owner fleet.OperatorName) string {
	return "outside the roles of its owner " + string(owner)
}

// rejoinedReason is why work that names a host no longer selects it.
const rejoinedReason = "joined again as a new host"

// namesakeReason is why work excludes a host that its author has not seen.
const namesakeReason = "has the name of an excluded host"

// outsideRolesReason is OutsideRoles, with a hint if all hosts are voters.
func (s *Survey) outsideRolesReason(w *Work, hosts []*fleet.Node) string {
	for _, n := range hosts {
		if !s.store.Trust().HasVoter(n.ID) {
			return OutsideRoles(w.Owner)
		}
	}
	return OutsideRoles(w.Owner) + " (a role covers voters only with --voters)"
}

// Warnings returns the status warnings of one piece of work.
func (s *Survey) Warnings(w *Work, sees Sees) []fleet.Warning {
	all := slices.Clip(w.warnings) // so that appending does not write to the shared survey
	if w.Type.Name == fleet.NotificationType {
		return all // warning.EventsHidden reports what a notification leaves out
	}

	if hosts := w.leftOut[engine.Dropped]; hosts != nil {
		names := sees.describe(hosts, maxNames)
		reason := s.outsideRolesReason(w, hosts)
		all = append(all, warning.HostsDropped.With(w.Noun, w.Name, names, reason))
	}
	if w.rejoined != nil {
		dropped := warning.HostsDropped.With(w.Noun, w.Name, sees.describe(w.rejoined, maxNames), rejoinedReason)
		dropped.Remedy = fmt.Sprintf("store %s %s again, so that it selects the new host", w.Noun, w.Name)
		all = append(all, dropped)
	}
	if w.namesakes != nil {
		excluded := warning.HostsLeftOut.With(w.Noun, w.Name, sees.describe(w.namesakes, maxNames), namesakeReason)
		excluded.Remedy = fmt.Sprintf("store %s %s again, with or without that exclusion", w.Noun, w.Name)
		all = append(all, excluded)
	}
	if hosts := w.leftOut[engine.LeftOut]; hosts != nil {
		names := sees.describe(hosts, maxNames)
		reason := s.outsideRolesReason(w, hosts)
		all = append(all, warning.HostsLeftOut.With(w.Noun, w.Name, names, reason))
	}
	if secrets := slices.Sorted(maps.Keys(w.ungranted)); secrets != nil {
		firstSecret := secrets[0]
		names := sees.describe(w.ungranted[firstSecret], maxNames)
		all = append(all, warning.SecretNotGranted.With(w.Noun, w.Name, firstSecret, names))
	}
	return all
}

// View returns work as the API shows it. unable returns why the agent of a covered host cannot do it, or "".
func (s *Survey) View(w *Work, sees Sees, unable func(fleet.NodeID) string) fleet.Coverage {
	view := fleet.Coverage{
		Type:     w.Noun,
		Name:     w.Name,
		Owner:    w.Owner,
		Stopped:  w.Stopped,
		InStep:   w.inStep,
		Frozen:   w.Frozen,
		Until:    fleet.InstantOf(w.Until),
		Warnings: s.Warnings(w, sees),
	}
	if w.Parts == nil {
		return view
	}

	byReason := s.hostsByReason(w, sees, unable)
	view.Hosts = new(len(byReason[notLeftOut]))
	delete(byReason, notLeftOut)
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		hosts := byReason[reason]
		names := sees.describe(hosts, maxListed/len(s.Work))
		view.LeftOut = append(view.LeftOut, fleet.HostGroup{Count: len(hosts), Hosts: names, Reason: reason})
	}
	return view
}

// notLeftOut is the key under which hostsByReason lists the covered hosts.
const notLeftOut = ""

// hostsByReason groups the hosts that work matches by why it leaves them out.
func (s *Survey) hostsByReason(w *Work, sees Sees, unable func(fleet.NodeID) string) map[string][]*fleet.Node {
	lacking := map[fleet.NodeID]string{}
	for _, secret := range slices.Sorted(maps.Keys(w.ungranted)) {
		for _, n := range w.ungranted[secret] {
			lacking[n.ID] = "no grant for the secret " + secret
		}
	}

	byReason := map[string][]*fleet.Node{}
	for _, n := range s.nodes {
		var reason string
		switch standing := w.Parts.Reach(n); {
		case isOutsideRoles(standing) && w.Stopped == "":
			reason = OutsideRoles(w.Owner) // includes hidden hosts, which describe only counts
		case slices.Contains(w.rejoined, n):
			reason = rejoinedReason
		case slices.Contains(w.namesakes, n):
			reason = namesakeReason
		case standing == engine.Unmatched || !sees(n.ID):
			continue
		default:
			reason = cmp.Or(w.Stopped, unable(n.ID), lacking[n.ID]) // notLeftOut if all are empty
		}
		byReason[reason] = append(byReason[reason], n)
	}
	return byReason
}
