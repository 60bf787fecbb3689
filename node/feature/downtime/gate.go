// Package downtime decides on the leader when a host may leave service, for a patch installation, a reboot,
// an association or a person (drain.go). It gives hosts their turns (turn.go), keeps clusters available
// (cluster.go), chooses canaries by package (canary.go), raises alarms (monitor.go), and announces patch runs
// (announce.go).
//
// The gate asks hosts whether they are in service. The state needed to handle an unreachable
// host is committed before the host leaves service, and so survives a change of leader.
package downtime

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Host is the quorum member that the gate runs on.
type Host interface {
	ID() fleet.NodeID
	Leads() bool
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	Now() time.Time   // the wall clock
	Stamp() time.Time // fleet time
	History(ctx context.Context, c *fleet.Command) ([]fleet.Invocation, error)
	Log(component string) *slog.Logger

	// AbsentVoter returns another voter that does not answer or is about to reboot, or "".
	AbsentVoter(ctx context.Context) fleet.NodeID
	PatchState(ctx context.Context, id fleet.NodeID, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error)
	DrainState(ctx context.Context, id fleet.NodeID) (*rpc.DrainStateResponse, error)
	SetConditions(ctx context.Context, notes []entry.Note) error
}

// Gate decides when hosts may install patches.
type Gate struct {
	host Host
	wake chan struct{} // an installation is open

	drainLock chan struct{} // semaphore for changing the conditions of drain.go

	mu          sync.Mutex // guards:
	given       map[string]turn
	waits       map[target]string          // what each target waits for, as of the last decision
	blocked     map[target]bool            // targets that wait for a broken cluster, and so do not delay others
	started     map[target]time.Time       // targets that recently got or held a turn, which the monitor must check
	unreachable map[fleet.NodeID]time.Time // when hosts last failed to answer
	trials      map[string]*trials         // by run
	drainTurns  int                        // how many turns drain.go has given
	lastDrain   map[string]int             // by cluster, drainTurns after its last such turn

	parsing    sync.Mutex // guards:
	parsed     map[fleet.CommandID]effect
	inTurn     map[fleet.CommandID]bool // see isScriptInTurn
	canaryRuns map[fleet.CommandID]canaryRun
}

// target is one host of a command.
type target struct {
	command fleet.CommandID
	node    fleet.NodeID
}

// row returns nil if the command is unknown or archived.
func (t target) row(v state.View) *fleet.Invocation {
	c := v.Command(t.command)
	if c == nil {
		return nil
	}
	return rowOf(v, c, t.node)
}

// rowOf returns nil if the host is not a target of c, or c is archived.
func rowOf(v state.View, c *fleet.Command, id fleet.NodeID) *fleet.Invocation {
	i, ok := state.TargetIndex(c, id)
	if !ok {
		return nil
	}
	return v.Invocation(c.ID, i)
}

// New returns the gate of a host.
func New(host Host) *Gate {
	return &Gate{
		host:        host,
		wake:        make(chan struct{}, 1),
		drainLock:   make(chan struct{}, 1),
		given:       map[string]turn{},
		waits:       map[target]string{},
		blocked:     map[target]bool{},
		started:     map[target]time.Time{},
		unreachable: map[fleet.NodeID]time.Time{},
		lastDrain:   map[string]int{},
		trials:      map[string]*trials{},
	}
}

// Run does nothing: only the leader decides.
func (*Gate) Run(context.Context) error { return nil }

// Answer serves the hosts that are about to install, to drain, or to repeat a script.
func (g *Gate) Answer(s *rpc.Server) {
	rpc.MethodPatchBegin.Handle(s, g.handlePatchBegin)
	rpc.MethodPatchScripts.Handle(s, g.handleScriptsWithdrawn)
	rpc.MethodDrainBegin.Handle(s, g.beginDrain)
	rpc.MethodReportHolds.Handle(s, g.recordHolds)
}

func (g *Gate) wakeMonitor() {
	select {
	case g.wake <- struct{}{}:
	default: // it has been woken already
	}
}

// setWait records what a target waits for. An empty text ends the wait.
func (g *Gate) setWait(t target, whom string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if whom == "" {
		delete(g.waits, t)
		return
	}
	g.waits[t] = whom
}

func withNames(v state.View, text string) string {
	return patchrun.WithNames(v, text, func(fleet.NodeID) bool { return true })
}

// conditionNote sets a condition, or ends it if the value is empty.
func conditionNote(key, value string) entry.Note {
	if len(value) > entry.MaxConditionValue {
		value = value[:entry.MaxConditionValue-3] + "..."
	}
	return entry.Note{Condition: key, Value: strings.ToValidUTF8(value, "")}
}
