package year

// The machines of the year simulation. They run jobs and install patches, and check each
// process against the model before it starts.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/command/receiver"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/process"
)

// A simulatedMachine outlives its agent.
type simulatedMachine struct {
	y          *year
	name, host string // they differ for a clone

	startAt  time.Time // when the service manager next starts the agent
	startErr error

	// The rest is guarded by year.world.
	boot        int       // counts the boots
	off         bool      // until an operator boots it
	shutdown    bool      // a reboot was requested
	downSince   time.Time // monotonic; zero while the agent runs
	downByFleet bool      // fleet has rebooted it, and its agent has not started again
	drained     bool      // it has left its cluster to install patches
	active      int       // the number of running processes

	files   map[string]string    // the token that each association last wrote
	drifted map[string]time.Time // when a person changed such a file
	runs    []*jobRun
	level   int // the installed patch level
	summary []inventoryspec.PatchSummary
}

// A jobRun is one run of a job, which can span a reboot.
type jobRun struct {
	job       *job
	command   string
	began     time.Time
	boot      int // the boot in which it began, or inherited
	rebooting bool
	succeeded bool
}

// inherited is the boot of a run that a clone has found on its disk.
const inherited = -1

// runOf matches the runs of a job.
func runOf(j *job) func(*jobRun) bool {
	return func(r *jobRun) bool { return r.job == j }
}

func newMachine(y *year, name string) *simulatedMachine {
	return &simulatedMachine{y: y, name: name, host: name, files: map[string]string{}, drifted: map[string]time.Time{}}
}

func (m *simulatedMachine) CheckBootable(context.Context) error { return nil }
func (m *simulatedMachine) Inhibitors(context.Context) string   { return "" }
func (m *simulatedMachine) Type() string                        { return "AWS:PatchSummary" }

func (m *simulatedMachine) BootID() (string, error) {
	m.y.world.Lock()
	defer m.y.world.Unlock()
	return fmt.Sprint(m.name, " ", m.boot), nil
}

func (m *simulatedMachine) Collect(context.Context) (inventoryspec.Content, error) {
	m.y.world.Lock()
	defer m.y.world.Unlock()
	return inventoryspec.Rows(slices.Clone(m.summary)), nil
}

func (m *simulatedMachine) newBoot() {
	m.y.world.Lock()
	defer m.y.world.Unlock()
	m.boot, m.shutdown = m.boot+1, false
}

func (m *simulatedMachine) wentDown() {
	m.y.world.Lock()
	defer m.y.world.Unlock()
	if m.downSince.IsZero() {
		m.downSince = time.Now()
	}
}

var (
	killed      = process.Exit{Code: 137, Signal: 9, Cancelled: true}
	wantsReboot = process.Exit{Code: 194} // the agent then runs the step again
)

// start is the machine's process.Starter.
func (m *simulatedMachine) start(ctx context.Context, spec process.Spec) (process.Exit, error) {
	if spec.Spawned != nil {
		if err := spec.Spawned(process.Identity{PID: 1, Start: 1, Boot: "bubble"}); err != nil {
			return process.Exit{}, err
		}
	}

	m.y.world.Lock()
	defer m.y.world.Unlock()
	if m.off || ctx.Err() != nil {
		return killed, nil
	}
	if filepath.Base(spec.Args[0]) == "shutdown" {
		m.beginReboot()
		return process.Exit{}, nil
	}

	text, err := os.ReadFile(spec.Args[len(spec.Args)-1])
	if err != nil {
		return process.Exit{}, err
	}
	m.active++
	defer func() { m.active-- }()

	script := strings.TrimSpace(string(text))
	switch {
	case spec.Args[1] == patch.WorkCommand:
		return m.patch(ctx, spec, text)
	case strings.HasPrefix(script, shop):
		return m.runCommit(ctx, script), nil
	}
	return m.runJob(ctx, spec, script), nil
}

// beginReboot checks that fleet reboots a voter only while the other two are up. The caller holds year.world.
func (m *simulatedMachine) beginReboot() {
	if m.y.model.holds(certainly, "voter/"+m.host, m.y.lastSync, is("yes")) && len(m.y.voters()) == 3 {
		m.checkOthersAreUp("the quorum", m.y.voters(), func(other *simulatedMachine) bool { return other.downByFleet })
	}
	m.shutdown, m.downByFleet = true, true
}

// runJob simulates the script of a job, which is only its token. The caller holds year.world.
func (m *simulatedMachine) runJob(ctx context.Context, spec process.Spec, token string) process.Exit {
	r := m.begin(token, string(receiver.CommandOf(spec.Env)))
	j := r.job

	runTime := sim.RunTime
	if j.mode == "slow" {
		runTime = 25 * time.Second
	}
	if !m.work(ctx, runTime) {
		return killed
	}

	// An association changes nothing if its file is already right.
	changes := j.kind != associationJob || m.files[j.name] != j.token
	if j.kind == associationJob && changes {
		m.files[j.name] = j.token
		fmt.Fprintln(spec.Stdout, "changed: file")
	}

	switch {
	case j.mode == "fail":
		return process.Exit{Code: 1}
	case j.mode == "reboot" && changes && r.boot == m.boot:
		r.rebooting = true
		return wantsReboot
	}
	r.succeeded = true
	return process.Exit{}
}

// work sleeps without the lock, and reports whether the process is still alive.
func (m *simulatedMachine) work(ctx context.Context, d time.Duration) bool {
	boot := m.boot
	m.y.world.Unlock()
	alive := sleep.For(ctx, d)
	m.y.world.Lock()
	return alive && m.boot == boot
}

// noticeTime is how long after a fault fleet may still act as if the host were up.
const noticeTime = 5 * time.Second

// checkOthersAreUp is called when fleet takes this machine out of a group. takenOut reports whether
// fleet has done the same to another.
func (m *simulatedMachine) checkOthersAreUp(group string, members []string, takenOut func(*simulatedMachine) bool) {
	for _, name := range members {
		other, clone := m.y.machines[name], m.y.machines[cloneName]
		hasStandIn := clone != nil && clone.host == name
		if name == m.host || hasStandIn {
			continue
		}

		down := !other.downSince.IsZero() && time.Since(other.downSince) > noticeTime
		if down || takenOut(other) {
			m.y.violated("second", "fleet took %s out of %s while %s was out", m.name, group, name)
		}
	}
}

// begin returns the run that a process belongs to. If that is a new one, it checks that it may start.
func (m *simulatedMachine) begin(token, command string) *jobRun {
	j, now := m.y.jobs[token], m.y.Now()
	for _, r := range m.runs {
		if r.command == command && m.continues(r, j) {
			r.rebooting = false
			return r
		}
	}

	fmt.Printf("  %s starts %s %s, command %.8s\n", m.name, j.kind, token, command)
	m.checkMayStart(j, now)

	r := &jobRun{job: j, command: command, began: now, boot: m.boot}
	m.runs = append(m.runs, r)
	m.y.ranKinds[j.kind]++
	return r
}

// continues reports whether a further process of the same command is part of a run. A script runs
// again after the reboot that it asked for, and the patch worker resumes after any interruption.
func (m *simulatedMachine) continues(r *jobRun, j *job) bool {
	rebooted := r.rebooting && r.boot != m.boot
	return rebooted || j.kind == patchJob || j.mode == "patch"
}

// checkMayStart requires that a job is current, selects this host, is permitted on it, and has runs left.
func (m *simulatedMachine) checkMayStart(j *job, now time.Time) {
	y := m.y
	since := j.sent // the fleet may have decided on any state after this time
	limit := 1      // the number of runs that this host may have
	counts := runOf(j)
	switch j.kind {
	case windowJob:
		since = now.Add(-time.Hour)
		limit = y.windowRunsAllowed(j.name, since, now)
		counts = func(r *jobRun) bool { return r.job.name == j.name && nightOf(r.began).Equal(nightOf(now)) }
		if !y.model.may("definition/"+j.name, j.token, since) {
			y.violated("permission", "%s ran %s, a former version of window %s", m.name, j.token, j.name)
		}
	case associationJob:
		since = y.audited
		counts = func(*jobRun) bool { return false } // it may run any number of times
		exists := y.model.holds(possibly, "definition/"+j.name, since, func(v string) bool { return v != "" })
		if !exists || !y.model.may("paused/"+j.name, "", since) {
			y.violated("permission", "%s ran association %s, which is paused or removed", m.name, j.name)
		}
	case runbookJob:
		limit = j.approvals
	case commandJob, onceJob, patchJob:
	}

	if !y.model.selects(possibly, j, m.host, since) {
		y.violated("selection", "%s ran %+v, which does not select it", m.name, *j)
	}
	if !y.model.permits(possibly, j.who, m.host, since) {
		y.violated("permission", "%s ran %+v, whose owner may not use that host", m.name, *j)
	}

	// A run that a clone found on its disk was started by the original, where it is counted.
	started := func(r *jobRun) bool { return r.boot != inherited && counts(r) }
	if limit == 0 {
		y.violated("permission", "%s ran %+v, which is paused, frozen, not due or not approved", m.name, *j)
	} else if n := len(y.runsOn(m.host, started)); n >= limit {
		y.violated("twice", "%s has run %+v %d times, but may do so %d times", m.name, *j, n+1, limit)
	}
}

// windowRunsAllowed returns how often a window may have run in the night of now: once for each manual
// start, and once for its schedule while it is open. The caller holds year.world.
func (y *year) windowRunsAllowed(name string, since, now time.Time) int {
	night := nightOf(now)
	runs := y.starts[name+night.String()]

	open := !now.Before(night) && now.Sub(night) < time.Hour
	if open && y.model.may("paused/"+name, "", since) && y.model.may("freeze", "", since) {
		runs++
	}
	return runs
}

// runsOn returns the matching runs on a host and its clones. The caller holds year.world.
func (y *year) runsOn(host string, match func(*jobRun) bool) (runs []*jobRun) {
	for _, m := range y.machines {
		for _, r := range m.runs {
			if m.host == host && match(r) {
				runs = append(runs, r)
			}
		}
	}
	return runs
}

// patch simulates the patch worker. It asks the leader for its permit and keeps the
// state file as the real one does. The script of --before is the job's token.
func (m *simulatedMachine) patch(ctx context.Context, spec process.Spec, order []byte) (process.Exit, error) {
	var o patch.Order
	if err := json.Unmarshal(order, &o); err != nil {
		return process.Exit{}, err
	}

	offered := m.y.mirror
	if o.Snapshot != nil {
		var err error
		offered, err = strconv.Atoi(strings.TrimPrefix(o.Snapshot.Name, "level"))
		if err != nil || o.Snapshot.Problem != "" {
			return process.Exit{Code: 1}, nil //nolint:nilerr // the worker fails without its snapshot
		}
	}

	var r *jobRun // nil for a scan
	if o.Operation == patchspec.Install {
		r = m.begin(o.Before[0], o.Command)
		if r.job.mode == "prod" && (o.Snapshot == nil || !m.y.model.may("snapshot", o.Snapshot.Name, r.job.sent)) {
			m.y.violated("selection", "%s installs from the snapshot %+v, want the one with the label prod", m.name, o.Snapshot)
		}
	}

	// Leave the cluster, install and reboot. The worker then runs again, and finds nothing to install.
	if r != nil && m.level < offered {
		if !m.drained && !m.drain(ctx, spec.Dir, o) {
			return process.Exit{Code: 1, Cancelled: ctx.Err() != nil}, nil
		}
		if m.work(ctx, sim.RunTime) {
			m.level, r.rebooting = offered, true
			return wantsReboot, nil
		}
	}
	if m.off {
		return killed, nil
	}

	// Return to the cluster and scan, even after a cancellation.
	m.drained = false
	if err := savePatchState(o.Dir, nil); err != nil {
		return process.Exit{Code: 1}, nil //nolint:nilerr // the disk is full
	}
	now := m.y.Now().UTC().Truncate(time.Second)
	m.summary = []inventoryspec.PatchSummary{{
		Product:            "Debian12",
		ScanFormat:         inventoryspec.N(2),
		OperationType:      o.Operation,
		ExecutionId:        o.Command,
		OperationStartTime: now,
		OperationEndTime:   now,
		MissingCount:       inventoryspec.N(max(0, offered-m.level)),
	}}

	if ctx.Err() != nil {
		return killed, nil
	}
	if o.NoReboot != "" {
		return process.Exit{Code: 1}, nil
	}
	if r != nil {
		r.succeeded = true
	}
	return process.Exit{}, nil
}

// drain takes the machine out of its cluster, and reports whether it could.
func (m *simulatedMachine) drain(ctx context.Context, dir string, o patch.Order) bool {
	if !m.permitted(ctx, dir, o) || savePatchState(o.Dir, &patch.Run{Order: o, Drained: true}) != nil {
		return false
	}

	m.drained = true
	if slices.Contains(dbCluster, m.host) {
		m.checkOthersAreUp("its cluster", dbCluster, func(other *simulatedMachine) bool { return other.drained })
	}
	return true
}

// savePatchState replaces the worker's state file. open is nil if no run is unfinished.
func savePatchState(dir string, open *patch.Run) error {
	next := filepath.Join(dir, "state.next")
	b, err := json.Marshal(map[string]any{"Open": open, "HasHolds": true}) // or the agent takes it for that of release 0.6.0
	return cmp.Or(err, os.WriteFile(next, b, 0o600), os.Rename(next, filepath.Join(dir, "state.json")))
}

// permitted asks the agent for the leader's permission until it is given or refused.
func (m *simulatedMachine) permitted(ctx context.Context, dir string, o patch.Order) bool {
	question, answer := filepath.Join(dir, "patch.question"), filepath.Join(dir, "patch.answer")
	req := rpc.PatchBeginRequest{Command: fleet.CommandID(o.Command), Drains: true, Packages: []string{"kernel"}}
	if os.WriteFile(question, wire.MustMarshal(&req), 0o600) != nil {
		return false
	}

	for began := time.Now(); m.work(ctx, tick) && time.Since(began) < time.Minute; {
		var resp rpc.PatchBeginResponse
		b, err := os.ReadFile(answer)
		if err != nil || wire.Unmarshal(b, &resp) != nil {
			continue
		}
		if resp.Wait == "" {
			return resp.Stop == ""
		}

		// Removing the answer makes the agent ask again.
		if !m.work(ctx, 2*time.Second) || os.Remove(answer) != nil {
			break
		}
	}
	return false
}
