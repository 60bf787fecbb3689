// Package runcmd runs commands on this host. It accepts deliveries, journals them, runs the
// document's steps, and reports the signed result until it is acknowledged.
//
//   - Nothing runs without a ticket that enough voters signed, that targets this
//     host, and that is valid at the current fleet time. The sender is irrelevant.
//   - Nothing runs twice. A command is journaled before it is accepted, durably
//     marked as started before its first process exists, and its result is
//     journaled before it is sent. A redelivery returns the current state. A
//     command cut short by a crash is Interrupted, and is rerun only if its
//     document allows it.
//   - This host produces exactly one result for every accepted command, even one
//     that was late, refused or interrupted.
//   - A voter-signed Cancel stops a command or prevents it from starting. It is
//     journaled first, so a crash cannot undo it. A command that already finished
//     keeps its result.
//   - A staged command waits in the journal for a voter-signed Release, and starts
//     by that Release's deadline or never. Releases are not journaled: the sender
//     retries until this host confirms the start.
//   - Everything is bounded: queued deliveries, running commands, stored output
//     and unacknowledged results. A delivery over a limit is answered NotReady and
//     retried.
//
// Commands arrive in deliver.go. The decisions are pure functions in judge.go (whether a command
// may run) and flow.go (step order and outcomes). A journal I/O error ends Run, and with it the
// process, because the state on disk is unknown.
package runcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// Fixed limits.
const (
	maxUnreported    = 1000      // unacknowledged results
	maxParallelLimit = 64        // upper bound of Config.MaxParallel
	maxDelivery      = 512 << 10 // bytes of document, parameters and ticket
	maxDocumentName  = 256       // bytes that are journaled
)

func platform() string {
	switch runtime.GOOS {
	case "windows":
		return document.PlatformWindows
	case "darwin":
		return document.PlatformMacOS
	}
	return document.PlatformLinux
}

// Runner runs commands. Deliver and Query may be called before Run.
type Runner struct {
	Tickets ticket.Verifier // shared with this host's relay

	cfg          Config
	dir          *os.Root
	wake         chan struct{} // signals that a queued command may be able to start
	wakeExpiry   chan struct{} // signals a new staged or queued command whose deadline must be watched
	wakeReporter chan struct{} // wakes the reporter
	dead         chan error    // receives a fatal journal error

	deliveries sync.Mutex // serializes deliveries, cancels and releases
	documents  parsed
	locals     sync.WaitGroup // calls of RunLocal

	mu              sync.Mutex // guards the fields below
	serving         bool       // Run has started and not ended
	queue           []journal.Key
	known           map[journal.Key]queued                  // scheduling state of unfinished commands
	staged          map[journal.Key]int64                   // accepted, waiting for a Release until this time
	turns           map[journal.Key]*turn                   // commands released since the agent started
	running         map[journal.Key]context.CancelCauseFunc // commands that a worker has dequeued
	writing         map[journal.Key]*liveOutput             // live output of running commands
	open            int                                     // accepted, without a result
	fresh           []journal.Key                           // finished, the reporter has not seen them yet
	unreported      int                                     // finished and not acknowledged
	rebooting       map[string]bool                         // the associations whose local runs have requested a reboot
	exclusiveWake   chan struct{}                           // set while a step holds or awaits exclusive access; signaled when a command ends
	attendedBlocked bool                                    // the exclusive step now also blocks attended commands
	dismissed       chan struct{}                           // Task.Dismissed
	watchers        map[journal.Key][]*ResultWatcher        // subscribers that send results up through relays
	acked           []acked                                 // acknowledgements that the reporter has not seen yet
}

// New opens the runner's directory and loads pending work from the journal. It starts no goroutines.
func New(cfg Config) (*Runner, error) {
	hasStorage := cfg.Journal != nil && cfg.Blobs != nil && cfg.Dir != ""
	hasFleet := cfg.Trust != nil && cfg.Clock != nil && cfg.Report != nil
	if !hasStorage || !hasFleet || cfg.Key.IsZero() {
		return nil, errors.New("runcmd: incomplete configuration")
	}

	cfg = cfg.withDefaults()
	if cfg.MaxParallel < 1 || cfg.MaxParallel > maxParallelLimit || cfg.MaxQueue < 1 || cfg.StreamCap < MaxInline {
		return nil, fmt.Errorf("runcmd: invalid limits: MaxParallel %d, MaxQueue %d, StreamCap %d",
			cfg.MaxParallel, cfg.MaxQueue, cfg.StreamCap)
	}

	var err error
	cfg.Dir, err = filepath.Abs(cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("runcmd: %w", err)
	}
	dir, err := openWorkDir(cfg.Dir)
	if err != nil {
		return nil, err
	}

	r := &Runner{
		cfg:          cfg,
		dir:          dir,
		wake:         make(chan struct{}, 1),
		wakeExpiry:   make(chan struct{}, 1),
		wakeReporter: make(chan struct{}, 1),
		dead:         make(chan error, 1),
		known:        map[journal.Key]queued{},
		staged:       map[journal.Key]int64{},
		turns:        map[journal.Key]*turn{},
		running:      map[journal.Key]context.CancelCauseFunc{},
		writing:      map[journal.Key]*liveOutput{},
		dismissed:    make(chan struct{}),
	}
	r.loadJournal()
	return r, nil
}

// openWorkDir opens Config.Dir, creating it if necessary.
func openWorkDir(path string) (*os.Root, error) {
	// Other users must be able to traverse these directories, but not list them. The parent data
	// directory may have been created by a release that applied the umask.
	for _, dir := range []string{filepath.Dir(path), path} {
		if err := private.MakeTraversable(dir); err != nil {
			return nil, fmt.Errorf("runcmd: %w", err)
		}
	}
	if err := process.CheckOwnDir(path); err != nil {
		return nil, err
	}

	dir, err := os.OpenRoot(path)
	if err != nil {
		return nil, fmt.Errorf("runcmd: %w", err)
	}
	return dir, nil
}

// loadJournal restores the unfinished commands and unacknowledged results. r is not shared yet.
func (r *Runner) loadJournal() {
	for _, e := range r.cfg.Journal.Entries() {
		switch {
		case e.Finished == nil:
			q := queuedOf(&e)
			q.claim = r.claimOf(e.Command, e.Document, e.Parameters)
			r.known[e.Key] = q
			if until, ok := releaseDeadline(&e); ok {
				r.staged[e.Key] = until
			} else {
				r.queue = append(r.queue, e.Key)
			}
			r.open++
		case e.Acknowledged == 0 && e.Ticket != nil: // entries without a ticket are not reported; see cancelUndelivered
			r.fresh = append(r.fresh, e.Key)
			r.unreported++
			for _, d := range e.Finished.Blobs {
				r.cfg.Blobs.Pin(d)
			}
		}
	}
}

// Run runs delivered commands, starting with those left by an earlier agent, until stop is
// done. It then leaves running commands to the next agent, or, without Config.Outlive, stops
// them and journals their results. An error means that the journal failed and the process must
// exit.
func (r *Runner) Run(stop context.Context) error {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(stop))
	defer cancel(nil)

	r.sweep()
	r.serveLocal()
	var wg sync.WaitGroup
	wg.Go(func() { r.work(ctx) })
	wg.Go(func() { r.report(ctx) })
	wg.Go(func() { r.maintainJournal(ctx) })
	wg.Go(func() { r.expireWaiting(ctx) })

	var err error
	select {
	case <-stop.Done():
	case err = <-r.dead:
	}

	// This cause tells commands to detach. ctx does not inherit the cancellation of stop, whose
	// cause would come first.
	cancel(process.ErrDetached)
	r.detachLocalRuns()
	wg.Wait()
	if err == nil {
		select { // the journal may have failed during shutdown
		case err = <-r.dead:
		default:
		}
	}

	if cerr := r.dir.Close(); err == nil && cerr != nil {
		r.cfg.Logger.Warn("failed to close work directory", "err", cerr)
	}
	return err
}

// Open returns the number of accepted commands that have no result yet.
func (r *Runner) Open() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open
}

// sign returns the signed result of a command.
func (r *Runner) sign(k journal.Key, index uint32, o Outcome, detail []byte, started int64, ended time.Time) []byte {
	result := ticket.Result{
		Fleet:   r.cfg.Fleet,
		Command: k.Command,
		Attempt: k.Attempt,
		Index:   index,
		Node:    r.cfg.Self,
		State:   o.State,
		Code:    o.Code,
		Started: started,
		Ended:   ended.UnixNano(),
		Reason:  truncateText(o.Reason, maxReason),

		ReasonCodes: o.ReasonCodes,
		PatchRemark: o.Patch,
	}
	if detail != nil {
		result.Detail = fleet.Sum(detail)
		result.DetailSize = uint32(len(detail))
	}
	return ticket.SignResult(r.cfg.Key, result)
}

// job is a command that is ready to run.
type job struct {
	doc     *document.Document
	steps   []document.Step
	env     []string
	account process.Account
	notices []string // see Task.Notices

	carried document.Find // definitions included with the command

	ticket     *ticket.Ticket
	parameters map[string][]string
	local      *Local // nil for a command

	portRules func() []string // see Task.PortRules
	remark    *firstRemark
	masking   *masking
}

// mayStartOver reports whether an interrupted command may run again from its first step. A staged
// scan or plan may not, because the leader may have given up on this host; see fleet.AbandonOffline.
func (j *job) mayStartOver() bool {
	isPatchScan := slices.Equal(j.parameters["Operation"], []string{"Scan"}) &&
		j.doc.MayRun(definition.PatchAction, definition.PatchActionV2, definition.PatchActionV3)
	isDryRun := j.parameters[document.DryRunOnly] != nil
	onlyReads := isPatchScan || isDryRun ||
		j.doc.MayRun(document.ActionHardeningScan, document.ActionHardeningScanV2, document.ActionDescribePackages)

	mayBeAbandoned := onlyReads && j.ticket.Staged() && !fleet.IsDerivedID(string(j.ticket.Command))
	return j.doc.Idempotent && !mayBeAbandoned
}

// association returns the name of the association that the job applies, or "". As in observerOf, only
// the voters can mark a command as a rollout.
func (j *job) association() string {
	if j.local != nil {
		return j.local.Association
	}
	mark, marked := association.MarkOf(j.parameters[document.Association])
	if !marked || !fleet.IsDerivedID(string(j.ticket.Command)) {
		return ""
	}
	return mark.Name
}

// prepare parses a document and its parameters. Errors in either are permanent.
func (r *Runner) prepare(content, parameters []byte, t *ticket.Ticket) (*job, error) {
	var values wire.StringMap
	if len(parameters) > 0 {
		if err := wire.UnmarshalStrict(parameters, &values); err != nil {
			return nil, fmt.Errorf("parameters: %w", err)
		}
	}
	if err := checkCapabilities(values); err != nil { // first, because the document may use what is missing
		return nil, err
	}
	doc, err := r.documents.parse(content)
	if err != nil {
		return nil, err
	}

	j := &job{doc: doc, carried: document.CarriedBy(values), ticket: t, parameters: values, remark: &firstRemark{}, masking: &masking{}}
	j.portRules = sync.OnceValue(func() []string { return document.Inspect(doc, values).PortRules(platform()) })
	j.account, err = r.lookUpAccount(t)
	if err != nil {
		return nil, err
	}
	steps, env, err := document.ResolveCommand(doc, values, j.carried)
	if err != nil {
		return nil, err
	}

	j.steps = steps
	j.env = slices.Concat(
		scriptEnvironment(runtime.GOOS, j.account, os.Getenv),
		[]string{"FLEET_COMMAND_ID=" + string(t.Command), "FLEET_NODE_ID=" + string(r.cfg.Self)},
		ssmEnvironment(r.cfg.Self, t.Command),
		env,
	)
	return j, process.CheckEnv(j.env)
}

// stopIfJournalFailed reports whether an error means that the journal failed, and ends Run
// if so.
func (r *Runner) stopIfJournalFailed(err error) bool {
	if !errors.Is(err, journal.ErrFailed) {
		return false
	}
	select {
	case r.dead <- err:
	default: // an error is already pending
	}
	return true
}

// queueReport hands a command's result to the reporter.
func (r *Runner) queueReport(k journal.Key) {
	r.mu.Lock()
	r.fresh = append(r.fresh, k)
	r.open--
	r.unreported++
	r.notifyStartedLocked(k)
	delete(r.turns, k)
	delete(r.known, k)
	r.mu.Unlock()
	signal(r.wakeReporter)
}

// signal wakes a receiver of c without blocking. Multiple signals coalesce.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
