// Package statemanager keeps hosts in the state that their associations describe.
//
// An association is a document that hosts apply on a schedule. Each voter builds a host's list of
// associations from its own state (Assigner). One voter may be compromised, so the host adopts a list
// only if k voters return it, where k is the fleet's signature threshold, and never adopts an older
// one (Reconciler). The host stores the list, runs the associations by its own clock, even without a
// quorum, and reports changed results in its inventory. None of this is written to the Raft log.
//
// A change reaches the lists only after its rollout has passed. The rollout's command counts
// as a run, and the host suspends the previous revision until the rollout has ended.
//
// The list also carries the recording policies that cover the host.
package statemanager

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/drain"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/mask"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/process"
)

// Host is the host that a Reconciler runs on.
type Host interface {
	ID() fleet.NodeID
	Fleet() fleet.ID
	Key() identity.PrivateKey
	Trust() *identity.Trust
	Voters() []fleet.NodeID
	RPC() *rpc.Client
	File(name string) string
	Now() time.Time
	FleetTime() (time.Time, bool)
	InFleet() context.Context
	Halted() bool
	Left() bool
	Runner() Runner
	Log(component string) *slog.Logger
}

// Runner runs documents; see runcmd.Runner.
type Runner interface {
	RunLocal(ctx context.Context, l runcmd.Local) error
	SweepLocal(resumed []fleet.CommandID)
	Pending(command fleet.CommandID) (waiting string, pending bool)
}

// Inventory publishes the results.
type Inventory interface {
	Add(inventory.Collector)
	Refresh(types ...string)
}

// Reconciler fetches and applies a host's associations. It runs on every host.
type Reconciler struct {
	host      Host
	inventory Inventory
	files     files
	holds     *drain.Part
	log       *slog.Logger
	boot      string // the operating system's ID of the current boot

	hookRunner func(output io.Writer, secrets *mask.Set) drain.Scripts

	// crashedServices is service.Client.CrashedAfter. It is nil without WatchServices.
	crashedServices func(ctx context.Context, began, ended time.Duration) ([]string, error)

	fetch chan struct{} // signals that a voter has a different list
	wake  chan struct{} // signals that a run may be due
	send  chan struct{} // wakes sendReceipts, because a run may have ended or the voters changed

	goingBack  chan struct{} // wakes followSlots, because the host may need a slot
	confirming chan struct{} // semaphore that serializes ConfirmRecordingPolicies

	asking chan struct{} // semaphore that serializes OwnRecord

	disk     sync.RWMutex // locked to remove files, read-locked to write a record
	unstored bool         // the list is not on disk; only follow uses this

	mu         sync.Mutex // guards what follows
	list       *association.List
	digest     fleet.Digest // digest of list
	timetables map[string]timetable
	records    map[string]*record   // by association, its recent runs
	busy       map[string]*activity // by association, its run in progress
	listings   map[string]listing   // by association, the hosts that its job lists
	slots      map[string]backSlot  // by association; see goback.go
	turn       string               // the association that may run its hooks; see drainturn.go
	waiting    []string             // due associations, in the order in which they start
	reported   []inventoryspec.Association
	nextRound  *confirmation // the next check of the recording policies; nil if no session is waiting

	freezes map[string]association.Freezes // by association, those in its job

	lostRecords map[string]bool // the files of lost records whose associations are not known yet

	answered  map[fleet.NodeID]time.Time // when each voter last answered a heartbeat
	confirmed map[fleet.NodeID]time.Time // when each voter last confirmed this host's list
	dissent   map[fleet.NodeID]time.Time // when each voter last reported a different list
	disputed  time.Time                  // when a voter first reported a different list that cannot be adopted
	dispute   error                      // why that list cannot be adopted
}

// New returns a host's Reconciler, with its stored state loaded.
func New(host Host, inv Inventory, holds *drain.Part) *Reconciler {
	rec := &Reconciler{
		host:      host,
		inventory: inv,
		holds:     holds,
		files:     files{host.File(dirName)},
		log:       host.Log("associations"),

		fetch:      make(chan struct{}, 1),
		wake:       make(chan struct{}, 1),
		send:       make(chan struct{}, 1),
		goingBack:  make(chan struct{}, 1),
		confirming: make(chan struct{}, 1),
		asking:     make(chan struct{}, 1),

		busy:      map[string]*activity{},
		slots:     map[string]backSlot{},
		answered:  map[fleet.NodeID]time.Time{},
		confirmed: map[fleet.NodeID]time.Time{},
		dissent:   map[fleet.NodeID]time.Time{},
	}
	rec.hookRunner = rec.files.hookRunner
	rec.boot, _ = process.BootID() // without a boot ID, an association scheduled at boot runs only once

	rec.loadStoredState()
	inv.Add(collector{rec})

	holds.Follow(rec.followHolds)
	holds.OwnRecord = func(ctx context.Context) (*rpc.OwnRecord, error) {
		const copySuffices = true
		return rec.OwnRecord(ctx, copySuffices)
	}
	return rec
}

// loadStoredState restores the list and the records of runs from disk. A damaged file must not keep
// the agent from starting, so each step logs its error and continues with what it could read.
// No other goroutine uses rec yet, so it takes no locks.
func (rec *Reconciler) loadStoredState() {
	list, records, err := rec.files.load(rec.host.Fleet(), rec.host.ID())
	if err != nil {
		rec.log.Warn("failed to read stored associations", "err", err)
	}
	rec.lostRecords, err = rec.files.lostRecords(records)
	if err != nil {
		rec.log.Warn("failed to check for lost run records", "err", err)
	}

	if err := rec.recoverPolicies(list); err != nil {
		rec.log.Warn("cannot use the copy of the recording policies", "err", err)
	}
	rec.records = records
	for name, r := range records {
		if last := r.last(); last != nil && last.isOpen() {
			rec.handleInterruptedRun(name, last)
		}
	}

	if err := rec.adoptOldDrains(context.Background(), list); err != nil {
		rec.log.Warn("failed to record whether the host is in service", "err", err)
	}

	rec.freezes = rec.files.freezes(list)
	rec.setListLocked(list)
	rec.followListingsLocked(rec.listedHosts(list))
}

// handleInterruptedRun handles a run that was in progress when the agent last stopped.
func (rec *Reconciler) handleInterruptedRun(name string, interrupted *run) {
	if startedByHost := !interrupted.Rollout; startedByHost {
		// The method resume continues this run later. Until then, no other run may start.
		rec.busy[name] = newActivity(startedByHost)
		return
	}

	// A rollout is a command from the voters, which the Reconciler only observes and cannot continue.
	// If the command does resume, Reconciler.Rollout overwrites this result.
	interrupted.Ended = interrupted.Started
	interrupted.Since = interrupted.Started
	interrupted.Reason = "the run was interrupted"
}

// Run fetches lists and runs associations. If the host leaves its fleet, Run stops that work and
// deletes the stored associations. In either case, it returns only when ctx is done.
func (rec *Reconciler) Run(ctx context.Context) error {
	// working ends with ctx, or earlier if the host leaves the fleet.
	working, stop := context.WithCancel(ctx)
	defer stop()
	unregister := context.AfterFunc(rec.host.InFleet(), stop)
	defer unregister()

	var wg sync.WaitGroup
	if !rec.host.Left() {
		wg.Go(func() { rec.follow(working) })
		wg.Go(func() { rec.sendReceipts(working) })
		wg.Go(func() { rec.finishAbandoned(working) })
		wg.Go(func() { rec.followSlots(working) })
		wg.Go(func() { rec.followCrashes(working) })

		// Leaving the fleet only prevents new runs. Those in progress use ctx.
		rec.schedule(ctx, working.Done(), &wg)
	}
	wg.Wait()

	if rec.host.Left() {
		if err := rec.files.remove(); err != nil {
			rec.log.Warn("failed to remove stored associations", "err", err)
		}
	}
	<-ctx.Done()
	return nil
}

// Answer registers the RPC handlers that voters call.
func (rec *Reconciler) Answer(s *rpc.Server) {
	rpc.MethodReassign.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.Empty, error) {
		signal(rec.fetch)
		return &rpc.Empty{}, nil
	})
	rpc.MethodDrainState.Handle(s, rpc.IgnorePeer(rec.drainState))
	rpc.MethodRuns.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.RunsRequest) (*rpc.RunsResponse, error) {
		if req.History {
			return rec.History(req.Name), nil
		}
		return rec.Runs(req.Name), nil
	})
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signaled
	}
}
