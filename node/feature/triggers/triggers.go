// Package triggers starts runbooks from events.
//
// The leader follows the audit trail while some runbook has triggers. It stores no position: a
// new leader reads the last minutes again, and the ID of a run follows from its event.
//
// The leader sends other voters only the key of an event. Each voter that signs a run, the
// leader included, reads the line from its own trail, matches it, and confirms it: it verifies
// the hosts' signatures behind a result, and it must itself have seen a host disappear or a
// finding change. An event that rests on the word of one voter starts nothing.
package triggers

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/command/engine"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/eventpattern"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/state"
)

// maxAge is how long an event can start a run. Runs are kept for much longer, so none starts twice.
const maxAge = 15 * time.Minute

// Host is the quorum member that the part runs on.
type Host interface {
	ID() fleet.NodeID
	Store() *state.Store
	Trail() *audit.Store
	Now() time.Time   // the wall clock
	Stamp() time.Time // fleet time

	// These report this voter's own observations, not those of other voters.
	Heard(fleet.NodeID) presence.Seen
	QuorumRPC() *rpc.Client
	LostAfter() time.Duration

	Log(component string) *slog.Logger
}

// Config holds the dependencies of Triggers.
type Config struct {
	// Visible returns a function that renders the events of a line that an owner may read.
	Visible func(store *state.Store, owner *fleet.Operator) func(line []byte) ([]events.Event, error)

	// Findings evaluates compliance from this voter's reports. Reports is closed when one arrives.
	Findings func(ctx context.Context, each func(fleet.NodeID, *findingspec.Finding)) error
	Reports  func() <-chan struct{}

	// Starter returns the function with which a leader has an event's run signed and committed.
	Starter func(ctx context.Context) func(rpc.EventKey) error

	Note func(fleet.Activity) // adds a line to the audit trail
}

// Triggers starts runbooks from events on the leader, and confirms those events on each voter.
type Triggers struct {
	host Host
	cfg  Config
	log  *slog.Logger

	hosts, findings witness

	mu        sync.Mutex        // guards what follows
	parsed    map[string]*armed // each unpaused runbook, also those without triggers
	abandoned map[string]failure
}

// armed is the default version of a runbook that is not paused. It must not be changed.
type armed struct {
	name     string
	version  *fleet.DefinitionVersion
	triggers []runbook.Trigger
	patterns []*eventpattern.Pattern // one for each trigger
}

// New returns the Triggers for h.
func New(h Host, cfg Config) *Triggers {
	return &Triggers{host: h, cfg: cfg, log: h.Log("triggers"), abandoned: map[string]failure{}}
}

// armedRunbooks returns the runbooks whose triggers are in effect, by name.
func (t *Triggers) armedRunbooks(v state.View) (all []*armed) {
	t.mu.Lock()
	defer t.mu.Unlock()

	// The cache is rebuilt, so that it forgets deleted and paused runbooks.
	known := t.parsed
	t.parsed = make(map[string]*armed, len(known))
	for _, d := range v.DefinitionsOfType(fleet.RunbookType) {
		version := d.Select("")
		if version == nil || d.Labelled(fleet.PausedLabel) != 0 {
			continue
		}

		a := known[d.Name]
		if a == nil || a.version.Index != version.Index {
			a = &armed{name: d.Name, version: version}
			if err := a.parse(v); err != nil {
				t.log.Warn("cannot read the triggers of a runbook", "name", d.Name, "err", err)
			}
		}

		t.parsed[d.Name] = a
		if len(a.triggers) > 0 {
			all = append(all, a)
		}
	}
	return all
}

func (a *armed) parse(v state.View) error {
	rb, err := engine.Runbook(v, a.version)
	if err != nil {
		return err
	}

	for _, trigger := range rb.Triggers {
		p, err := eventpattern.Parse([]byte(trigger.Pattern))
		if err != nil {
			return err
		}
		a.patterns = append(a.patterns, p)
	}
	a.triggers = rb.Triggers
	return nil
}

// timeOf returns the time of a line. The state machine formatted it.
func timeOf(r *fleet.AuditRecord) time.Time {
	at, _ := time.Parse(fleet.AuditTimeLayout, r.Time)
	return at
}
