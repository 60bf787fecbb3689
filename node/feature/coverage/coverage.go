// Package coverage describes standing work: everything that acts or grants access unattended,
// such as a maintenance window, a notification or a lease. For each piece, a survey has the
// hosts that it covers, those that it leaves out, and whether it has stopped or will stop.
//
// Work acts with the permissions of its owner. A host that its targets match is covered if the
// owner's roles include it. Otherwise the host is engine.LeftOut, or engine.Dropped if it was
// covered earlier.
//
// A survey is a pure function of the state and the time. Listings and warnings come from one
// survey, and the preview of a change from comparing two.
package coverage

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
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
	rejoined  []*fleet.Node            // hosts that it named, and that have joined again with another ID
	namesakes []*fleet.Node            // hosts that it excludes only because another excluded host had their name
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

// Node returns a host as it is in the survey's state, or nil.
func (s *Survey) Node(id fleet.NodeID) *fleet.Node { return s.store.Node(id) }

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
	kind := fleet.KindOf(err)
	brokenStep := w.inStep && kind != fleet.Denied
	w.missing = brokenStep || kind == fleet.NotFound
	w.warnStopped(err)
}

// warnStopped adds the warning, if any, with which this type of work reports that err stopped it.
func (w *Work) warnStopped(err error) {
	switch w.Type.Name {
	case fleet.WindowType:
		w.warnCannotRun(warning.WindowCannotRun, err)
	case fleet.AssociationType:
		w.warnCannotRun(warning.AssociationCannotRun, err)
	case fleet.RunbookType:
		w.warnCannotRun(warning.RunbookCannotRun, err)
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

// warnCannotRun adds a warning of the given kind, with the command that fixes err if that is known.
func (w *Work) warnCannotRun(kind warning.Kind, err error) {
	one := kind.With(w.Name, err)
	one.Remedy = cmp.Or(policy.TemplateRemedy(err), one.Remedy)
	w.warn(one)
}

// setParts stores the parts of work, each of which has its own targets. It finds the hosts that they
// leave out, and warns about parts that match none. It skips stopped work, so call markStopped first.
func (s *Survey) setParts(w *Work, parts ...engine.Part) {
	w.Parts = parts
	if parts == nil || w.Stopped != "" {
		return
	}
	s.checkPackages(w)
	s.recordLeftOutHosts(w)
	w.recordRejoinedHosts()
	s.warnOfUnmatchedParts(w)
}

// recordLeftOutHosts sets w.leftOut to the hosts that w targets, but that its owner's roles exclude.
func (s *Survey) recordLeftOutHosts(w *Work) {
	owner := s.store.Owner(w.Owner, state.Present)
	if owner == nil || !owner.Limited() {
		return // only roles leave hosts out
	}

	w.leftOut = map[engine.Standing][]*fleet.Node{}
	for _, n := range s.nodes {
		if standing := w.Parts.Reach(n); isOutsideRoles(standing) {
			w.leftOut[standing] = append(w.leftOut[standing], n)
		}
	}
}

func (w *Work) recordRejoinedHosts() {
	for _, p := range w.Parts {
		w.rejoined = appendMissing(w.rejoined, p.Rejoined)
		w.namesakes = appendMissing(w.namesakes, p.Namesakes)
	}
}

func appendMissing(hosts, more []*fleet.Node) []*fleet.Node {
	for _, n := range more {
		if !slices.Contains(hosts, n) {
			hosts = append(hosts, n)
		}
	}
	return hosts
}

// warnOfUnmatchedParts adds a warning if the targets of some or all parts of w match no host.
func (s *Survey) warnOfUnmatchedParts(w *Work) {
	var idle []string // names of the parts that match no host
	for _, p := range w.Parts {
		matches := func(n *fleet.Node) bool { return p.Reach(n) != engine.Unmatched }
		if !slices.ContainsFunc(s.nodes, matches) {
			idle = append(idle, p.Name)
		}
	}
	switch {
	case idle == nil || w.Type.Name == fleet.NotificationType: // a notification has no targets
	case len(idle) == len(w.Parts):
		w.warn(warning.NoHosts.With(w.Noun, w.Name))
	default:
		w.warn(warning.PartHasNoHosts.With(w.Noun, w.Name, fleet.FewOf(idle)))
	}
}

func isOutsideRoles(standing engine.Standing) bool {
	return standing == engine.LeftOut || standing == engine.Dropped
}

func timeText(ns int64) string { return time.Unix(0, ns).UTC().Format("2006-01-02 15:04 UTC") }
