package coverage

// Notifications and the triggers of runbooks react to events, but only to those that their owner may
// read. This file records in a Work which permissions its events need (reads), and which its owner
// has (may), and warns if some are lacking. It also lists each trigger, preset and pattern among the
// work's elements, so that the preview of an edit can name those that disappear.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/cluster/statewriter"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/warning"
)

// eventSource selects the events that work reacts to. It is a named preset or an event pattern.
type eventSource struct {
	name string // for messages, such as "trigger 1"
	text string // the preset's name, or the pattern

	// missing returns which permission is lacking to read these events, or "".
	missing func(may *policy.Permissions, text string) string
}

// addTriggers records a runbook's triggers in w, and checks that its owner can read their events.
func (s *Survey) addTriggers(w *Work, owner *fleet.Operator, version *fleet.DefinitionVersion, triggers []runbook.Trigger) {
	w.named = true // stays true only if every trigger names the parameters that it watches
	sources := make([]eventSource, len(triggers))
	for i, t := range triggers {
		w.elements = append(w.elements, "the trigger "+t.Pattern)
		w.reads = append(w.reads, notification.Reads(&fleet.Notification{Pattern: t.Pattern})...)
		w.named = w.named && notification.NamedParameters(t.Pattern) != nil
		sources[i] = eventSource{name: fmt.Sprint("trigger ", i+1), text: t.Pattern, missing: notification.MissingForPattern}
	}
	s.checkEvents(w, owner, version, sources)
}

func (s *Survey) addNotification(d *fleet.Definition) {
	w, owner := s.addOwned(d, d.Newest())
	n, err := statewriter.PermitNotification(s.store.View, d.Newest(), s.in.Stamp)
	if err != nil {
		w.markStopped(err)
		return
	}
	s.checkOwner(w, noNextRun)

	var sources []eventSource
	for _, preset := range n.On {
		w.elements = append(w.elements, "the preset "+preset)
		if preset != "warning" { // any owner gets the warnings about their own work
			sources = append(sources, eventSource{"the preset " + preset, preset, notification.MissingForPreset})
		}
	}
	if n.Pattern != "" {
		sources = append(sources, eventSource{"its pattern", n.Pattern, notification.MissingForPattern})
		w.elements = append(w.elements, "the pattern "+strings.Join(strings.Fields(n.Pattern), " "))
	}

	s.checkClientCert(w, n.ClientCert)
	s.checkCA(w, n.CA)
	if slices.Contains(n.On, notification.Heartbeat) {
		return // this preset cannot be combined with others, so there are no events to read
	}

	w.reads = notification.Reads(n.Notification)
	s.checkEvents(w, owner, d.Newest(), sources)
	if !slices.Contains(w.reads, policy.ReadHosts) {
		return
	}

	// A notification has no targets. It covers the hosts that its owner may read.
	reach := s.byReadAccess(owner, s.store.OriginalOwner(d.Newest()))
	s.setParts(w, engine.Part{Reach: reach})
}

// checkEvents warns if the owner has lost a permission to read events since the version was stored,
// or cannot read the events of one of the sources.
func (s *Survey) checkEvents(w *Work, owner *fleet.Operator, version *fleet.DefinitionVersion, sources []eventSource) {
	if w.Stopped != "" {
		return
	}
	w.may = policy.Of(owner)
	originalPermissions := policy.Of(s.store.OriginalOwner(version))
	if what, lacks := w.may.LacksRead(originalPermissions, w.reads); lacks {
		w.warn(warning.EventsHidden.With(w.Noun, w.Name, w.Owner, what))
		return
	}
	for _, source := range sources {
		if what := source.missing(w.may, source.text); what != "" {
			w.warn(warning.EventsUnreadable.With(w.Noun, w.Name, source.name, w.Owner, what))
			return
		}
	}
}

// byReadAccess is the Reach of work that covers the hosts that owner may read. A host counts as
// dropped if only the owner's original permissions allow that.
func (s *Survey) byReadAccess(owner, original *fleet.Operator) engine.Reach {
	read := policy.Request{Operation: policy.ReadHosts}
	trust := s.store.Trust()
	readsNow := policy.Of(owner).Hosts(read)
	readOriginally := policy.Of(original).Hosts(read)

	return func(n *fleet.Node) engine.Standing {
		host := policy.Host{Labels: n.Labels, Voter: trust.HasVoter(n.ID)}
		switch {
		case readsNow(host):
			return engine.Covered
		case readOriginally(host):
			return engine.Dropped
		}
		return engine.Unmatched
	}
}
