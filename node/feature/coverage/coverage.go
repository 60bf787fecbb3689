// Package coverage describes standing work: everything that acts or grants access while nobody
// watches, such as a maintenance window, a notification or a lease. For each piece, a survey has the
// hosts that it covers, those that it leaves out, and whether it has stopped or will stop.
//
// Work acts with the permissions of its owner. A host that its targets match is covered if the
// owner's roles include it. Otherwise its standing is engine.LeftOut, or engine.Dropped if it was
// covered earlier.
//
// A survey is a pure function of the state and the time. Listings and warnings come from one
// survey, and the preview of a change from comparing two.
package coverage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// Types of work that are not definitions.
const (
	Activation     = "Activation"
	BackupSchedule = "BackupSchedule"
	Lease          = "Lease"
	Login          = "Login"
	Operator       = "Operator"
)

// Work is one piece of standing work.
type Work struct {
	definition.Type // only Noun, Command and Type.Name are always set

	Name  string
	Owner fleet.OperatorName
	Lease *state.Lease // for a Lease or Login

	Parts   engine.Parts // nil if it selects no hosts in advance
	Stopped string       // why it does nothing
	Frozen  []string     // the periods in which it skips runs
	Until   int64        // when it or its owner expires; 0 for never

	leftOut   map[engine.Standing][]*fleet.Node
	ungranted map[string][]*fleet.Node // by secret, the covered hosts that cannot read it
	defaults  map[string]string        // by package, the default version that an association installs
	patching  uint32                   // the newest version of an association, while it installs patches
	elements  []string                 // what an edit can remove, such as "the schedule" or "task restart"
	start     string                   // the start date of a window, if it is in the future
	next      time.Time                // the next scheduled run
	recurs    bool                     // the window has a recurring schedule
	may       *policy.Permissions      // of a lease, or of the owner of work that reads events
	named     bool                     // its triggers name the parameters that they watch
	reads     []string                 // the permissions that those events need
	end       string                   // the end date of a window
	remedy    string                   // how to make it work again, or for longer
	missing   bool                     // it stopped because something that it uses is gone
	inStep    bool                     // it stopped because of a step of a runbook
	warnings  []fleet.Warning
}

// Survey is all standing work in one state. It must not be changed.
type Survey struct {
	Work []*Work

	store   *state.Store
	in      engine.Input
	nodes   []*fleet.Node
	freezes func() []freeze
}

// New surveys a snapshot of the state. Of in, it uses only the times and Eligible. If noun or name
// is not empty, the survey has only the work of that type or name. It fails only if ctx ends.
func New(ctx context.Context, store *state.Store, in engine.Input, noun, name string) (*Survey, error) {
	s := &Survey{store: store, in: in, nodes: store.Nodes()}
	s.freezes = sync.OnceValue(s.readFreezes)
	unwanted := func(t definition.Type, n string) bool {
		otherType := noun != "" && noun != t.Noun
		otherName := name != "" && name != n
		return otherType || otherName
	}

	for _, t := range definition.Types {
		describe := describers[t.Name]
		if describe == nil {
			continue
		}
		for _, d := range store.DefinitionsOfType(t.Name) {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			needed := !unwanted(t, d.Name) || t.Name == fleet.GrantType // checkSecrets needs all grants
			if needed && !d.Newest().Removed {
				describe(s, d)
			}
		}
	}

	s.addRecords()
	if err := s.checkSecrets(ctx); err != nil {
		return nil, err
	}
	s.Work = slices.DeleteFunc(s.Work, func(w *Work) bool { return unwanted(w.Type, w.Name) })
	return s, nil
}

func (s *Survey) add(typ, name string) *Work {
	w := &Work{Type: definition.Of(typ), Name: name}
	s.Work = append(s.Work, w)
	return w
}

func (w *Work) warn(one fleet.Warning) { w.warnings = append(w.warnings, one) }

// markStopped marks work as stopped if err is not nil, unless it already is.
func (w *Work) markStopped(err error) {
	if err == nil || w.Stopped != "" {
		return
	}
	w.inStep = errors.As(err, &engine.StepError{})
	w.Stopped = err.Error()
	brokenStep := w.inStep && fleet.KindOf(err) != fleet.Denied
	w.missing = brokenStep || fleet.KindOf(err) == fleet.NotFound

	switch w.Type.Name {
	case fleet.WindowType:
		w.warn(warning.WindowCannotRun.With(w.Name, err))
	case fleet.AssociationType:
		w.warn(warning.AssociationCannotRun.With(w.Name, err))
	case fleet.RunbookType:
		w.warn(warning.RunbookCannotRun.With(w.Name, err))
	case fleet.NotificationType:
		w.warn(warning.NotificationDenied.With(w.Name, err))
	case fleet.GrantType:
		w.warn(warning.DormantGrants.With(w.Name, err))
	case BackupSchedule: // each voter reports BackupFailed
	case Login: // its holder is present, and sees the error
	default:
		w.warn(warning.Stopped.With(w.Noun, w.Name, err, w.Command))
	}
}

// setParts stores the parts of work, each of which has its own targets. It finds the hosts that they
// leave out, and warns about parts that match none. It skips stopped work, so call markStopped first.
func (s *Survey) setParts(w *Work, parts ...engine.Part) {
	w.Parts = parts
	if parts == nil || w.Stopped != "" {
		return
	}
	s.checkPackages(w)

	if owner := s.store.Owner(w.Owner, state.Present); owner != nil && owner.Limited() { // only roles leave hosts out
		w.leftOut = map[engine.Standing][]*fleet.Node{}
		for _, n := range s.nodes {
			if standing := w.Parts.Reach(n); isOutsideRoles(standing) {
				w.leftOut[standing] = append(w.leftOut[standing], n)
			}
		}
	}

	var idle []string // names of the parts that match no host
	for _, p := range parts {
		matches := func(n *fleet.Node) bool { return p.Reach(n) != engine.Unmatched }
		if !slices.ContainsFunc(s.nodes, matches) {
			idle = append(idle, p.Name)
		}
	}
	switch {
	case idle == nil || w.Type.Name == fleet.NotificationType: // a notification has no targets
	case len(idle) == len(parts):
		w.warn(warning.NoHosts.With(w.Noun, w.Name))
	default:
		w.warn(warning.PartHasNoHosts.With(w.Noun, w.Name, fleet.FewOf(idle)))
	}
}

func isOutsideRoles(standing engine.Standing) bool {
	return standing == engine.LeftOut || standing == engine.Dropped
}

// Sees reports whether a reader may know of a host.
type Sees func(fleet.NodeID) bool

// Limits of node sets, in bytes.
const (
	maxNames  = 200     // in a message
	maxListed = 2 << 20 // in all views of a survey together
)

// describe names hosts within about limit bytes. It only counts those that the reader may not see.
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

// outsideRolesReason is OutsideRoles, with a hint if all hosts are voters.
func (s *Survey) outsideRolesReason(w *Work, hosts []*fleet.Node) string {
	if slices.ContainsFunc(hosts, func(n *fleet.Node) bool { return !s.store.Trust().HasVoter(n.ID) }) {
		return OutsideRoles(w.Owner)
	}
	return OutsideRoles(w.Owner) + " (a role covers voters only with --voters)"
}

// Warnings returns the status warnings of one piece of work.
func (s *Survey) Warnings(w *Work, sees Sees) []fleet.Warning {
	all := slices.Clip(w.warnings)
	if w.Type.Name == fleet.NotificationType { // it has EventsHidden instead
		return all
	}
	if hosts := w.leftOut[engine.Dropped]; hosts != nil {
		all = append(all, warning.HostsDropped.With(w.Noun, w.Name, sees.describe(hosts, maxNames), s.outsideRolesReason(w, hosts)))
	}
	if hosts := w.leftOut[engine.LeftOut]; hosts != nil {
		all = append(all, warning.HostsLeftOut.With(w.Noun, w.Name, sees.describe(hosts, maxNames), s.outsideRolesReason(w, hosts)))
	}
	if secrets := slices.Sorted(maps.Keys(w.ungranted)); secrets != nil {
		all = append(all, warning.SecretNotGranted.With(w.Noun, w.Name, secrets[0], sees.describe(w.ungranted[secrets[0]], maxNames)))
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
			reason = OutsideRoles(w.Owner)
		case standing == engine.Unmatched || !sees(n.ID):
			continue
		default:
			reason = cmp.Or(w.Stopped, unable(n.ID), lacking[n.ID])
		}
		byReason[reason] = append(byReason[reason], n)
	}
	return byReason
}

func timeText(ns int64) string { return time.Unix(0, ns).UTC().Format("2006-01-02 15:04 UTC") }
