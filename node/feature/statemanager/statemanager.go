// Package statemanager keeps hosts in the state that their associations describe.
//
// Each voter builds a host's list of associations from its own state (Assigner). The host
// adopts a list that k voters return, never an older one, and stores it (Reconciler). It then
// runs the associations by its own clock, even without a quorum, and reports changed results
// in its inventory. None of this is written to the log.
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
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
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
	log       *slog.Logger
	boot      string

	hookRunner func(output io.Writer) hookRunner

	fetch chan struct{} // signals that a voter has a different list
	wake  chan struct{} // signals that a run may be due
	send  chan struct{} // the receipts or the voters may have changed

	confirming chan struct{} // semaphore that serializes ConfirmRecordingPolicies

	asking sync.Mutex // serializes OwnRecord

	disk     sync.RWMutex // locked to remove files, read-locked to write a record
	unstored bool         // the list is not on disk; only follow uses this

	mu         sync.Mutex // guards what follows
	list       *association.List
	digest     fleet.Digest // digest of list
	timetables map[string]timetable
	records    map[string]*record
	busy       map[string]*activity
	groups     map[string]string // by association, the fingerprint of the hosts that its job lists
	turn       string            // the association that may run its hooks; see drainturn.go
	waiting    []string          // due associations, in the order in which they start
	reported   []inventoryspec.Association
	nextRound  *confirmation // the next check of the recording policies; nil if no session is waiting

	lostRecords map[string]bool // the files of lost records whose associations are not known yet

	answered  map[fleet.NodeID]time.Time // when each voter last answered a heartbeat
	confirmed map[fleet.NodeID]time.Time // when each voter last confirmed this host's list
	dissent   map[fleet.NodeID]time.Time // when each voter last reported a different list
	disputed  time.Time                  // when a voter first reported a different list that cannot be adopted
	dispute   error                      // why that list cannot be adopted
}

// New returns a host's Reconciler, with its stored state loaded.
func New(host Host, i Inventory) *Reconciler {
	k := &Reconciler{
		host:      host,
		inventory: i,
		files:     files{host.File(dirName)},
		log:       host.Log("associations"),

		fetch:      make(chan struct{}, 1),
		wake:       make(chan struct{}, 1),
		send:       make(chan struct{}, 1),
		confirming: make(chan struct{}, 1),

		busy:      map[string]*activity{},
		answered:  map[fleet.NodeID]time.Time{},
		confirmed: map[fleet.NodeID]time.Time{},
		dissent:   map[fleet.NodeID]time.Time{},
	}
	k.hookRunner = k.files.hookRunner
	k.boot, _ = process.BootID() // without a boot ID, an association scheduled at boot runs only once

	list, records, err := k.files.load(host.Fleet(), host.ID())
	if err != nil {
		k.log.Warn("failed to read stored associations", "err", err)
	}
	k.lostRecords, err = k.files.lostRecords(records)
	if err != nil {
		k.log.Warn("failed to check for lost run records", "err", err)
	}

	if err := k.recoverPolicies(list); err != nil {
		k.log.Warn("cannot use the copy of the recording policies", "err", err)
	}
	k.records = records
	for name, r := range records {
		switch last := r.last(); {
		case last == nil || !last.isOpen():
		case last.Rollout: // if the command resumes, Reconciler.Rollout overwrites this result
			last.Ended = last.Started
			last.Since = last.Started
			last.Reason = "the run was interrupted"
		default: // reserve the name until resume continues the run
			k.busy[name] = newActivity(true)
		}
	}

	k.setListLocked(list)
	k.groups = k.files.fingerprints(list)
	i.Add(collector{k})
	return k
}

// Run fetches lists and runs associations until ctx is done, or the host leaves its fleet.
func (rec *Reconciler) Run(ctx context.Context) error {
	working, stop := context.WithCancel(ctx)
	defer stop()
	unregister := context.AfterFunc(rec.host.InFleet(), stop)
	defer unregister()

	var wg sync.WaitGroup
	if !rec.host.Left() {
		wg.Go(func() { rec.follow(working) })
		wg.Go(func() { rec.sendReceipts(working) })
		wg.Go(func() { rec.finishAbandoned(working) })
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
		return rec.Runs(req.Name), nil
	})
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signaled
	}
}
