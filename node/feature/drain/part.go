package drain

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

const (
	hedgeTime = 5 * time.Second

	reportRetry    = time.Second // doubles up to maxReportRetry
	maxReportRetry = time.Minute
	reportAgain    = time.Hour // the voters may have been restored from a backup
)

// Host is the host that a Part runs on.
type Host interface {
	Trust() *identity.Trust
	Voters() []fleet.NodeID
	RPC() *rpc.Client
	File(name string) string
	Now() time.Time
	Running(command fleet.CommandID) bool
	Log(component string) *slog.Logger
}

// Part is the agent's access to the holds. It reports them to the leader, and serves "fleet node drain".
type Part struct {
	Holds

	// OwnRecord returns the host's labels, from a stored copy if possible. Set it before Run.
	OwnRecord func(ctx context.Context) (*rpc.OwnRecord, error)

	// Damage returns what patching has broken and nobody has repaired, or "". Set it before Run.
	Damage func(ctx context.Context) (string, error)

	host    Host
	log     *slog.Logger
	changed chan struct{}

	followers []func(context.Context)

	reporting chan struct{} // semaphore that keeps the reports in order, and guards:
	reported  []fleet.Hold
	confirmed bool // the leader has stored the last report

	mu     sync.Mutex               // guards what follows
	asking map[fleet.CommandID]bool // the commands of people that have or ask for a turn
}

// New returns the Part of a host.
func New(h Host) *Part {
	p := &Part{
		host:      h,
		log:       h.Log("drain"),
		changed:   make(chan struct{}, 1),
		reporting: make(chan struct{}, 1),
		asking:    map[fleet.CommandID]bool{},
	}
	p.Holds = Holds{Dir: h.File(DirName), Now: h.Now, Changed: p.Notice}
	return p
}

// Follow calls update after the holds have changed, so that an owner learns when someone else has ended its
// hold. Call it before Run.
func (p *Part) Follow(update func(context.Context)) { p.followers = append(p.followers, update) }

// Notice tells the Part that the holds may have changed. It is cheap.
func (p *Part) Notice() {
	select {
	case p.changed <- struct{}{}:
	default: // already signaled
	}
}

// Run keeps the leader and the owners informed.
func (p *Part) Run(ctx context.Context) error {
	var recovery sync.WaitGroup
	defer recovery.Wait()
	recovery.Go(func() {
		if err := p.Recover(ctx); err != nil && ctx.Err() == nil {
			p.log.Warn("failed to drain the host again after an interrupted health check", "err", err)
		}
	})

	var seen []fleet.Hold
	var due <-chan time.Time
	retry := reportRetry
	for mustReport := true; ; {
		stored, err := p.load()
		if everHeld := err == nil && stored.Format != 0; everHeld {
			if current := stored.summaries(); mustReport || !slices.Equal(current, seen) {
				seen = current
				p.updateFollowers(ctx)
				if err := p.report(ctx, mustReport); err != nil {
					p.log.Debug("failed to report the holds", "err", err)
					due = time.After(retry)
					retry = min(2*retry, maxReportRetry)
				} else {
					due = time.After(reportAgain)
					retry = reportRetry
				}
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-p.changed:
			mustReport = false
		case <-due:
			mustReport = true
		}
	}
}

func (p *Part) updateFollowers(ctx context.Context) {
	for _, update := range p.followers {
		update(ctx)
	}
}

// report sends the current holds to the leader, which keeps them for all views of the host. Unless again
// is set, it does not repeat the last report.
func (p *Part) report(ctx context.Context, again bool) error {
	select {
	case p.reporting <- struct{}{}:
		defer func() { <-p.reporting }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	holds, err := p.Summaries()
	if err != nil {
		return err
	}
	if !again && p.confirmed && slices.Equal(holds, p.reported) {
		return nil
	}

	_, err = rpc.CallAnyVoter(ctx, rpc.MethodReportHolds, p.host.RPC(), p.host.Voters(), hedgeTime, &rpc.HoldsReport{Holds: holds})
	p.reported, p.confirmed = holds, err == nil
	return err
}

// Withdrawn returns the commands whose stored scripts must not be repeated, each with the reason. It checks
// those of the holds and any others, except for current, which is authorized to run its own scripts.
func (p *Part) Withdrawn(ctx context.Context, current fleet.CommandID, others ...string) (map[string]string, error) {
	holds, err := p.List()
	if err != nil {
		return nil, err
	}
	commands := slices.Clone(others)
	for _, h := range holds {
		if h.Failure != "" {
			commands = append(commands, h.After.From, h.Health.From)
		}
	}
	slices.Sort(commands)

	withdrawn := map[string]string{}
	for _, command := range slices.Compact(commands) {
		if command == "" || command == string(current) {
			continue
		}
		if why := p.whyWithdrawn(ctx, fleet.CommandID(command)); why != "" {
			withdrawn[command] = why
		}
	}
	return withdrawn, nil
}

// whyWithdrawn returns why the scripts of a command must not run now, or "".
//
// A single voter could be compromised, so K of them must permit the scripts.
func (p *Part) whyWithdrawn(ctx context.Context, command fleet.CommandID) string {
	req := &rpc.WithdrawnRequest{Command: command}
	voters := p.host.Voters()
	required := p.host.Trust().K

	permits := 0
	var objections []string
	failure := errors.New("too few voters answered")
	for _, i := range rand.Perm(len(voters)) {
		answer, err := rpc.MethodPatchScripts.Call(ctx, p.host.RPC(), rpc.QuorumHost(voters[i]), req)
		switch {
		case err != nil:
			failure = err
		case answer.Reason != "":
			objections = append(objections, answer.Reason)
		default:
			permits++
		}

		if permits >= required {
			return ""
		}
		if len(objections) >= required {
			break
		}
	}

	if len(objections) > 0 {
		return objections[0]
	}
	return "cannot check its author's permissions: " + failure.Error()
}
