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
	boot        int
	off         bool      // until an operator boots it
	shutdown    bool      // a reboot was requested
	downSince   time.Time // monotonic; zero while the agent runs
	downByFleet bool
	drained     bool
	active      int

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
	boot      int // -1 if a clone has inherited the run
	rebooting bool
	succeeded bool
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

var killed = process.Exit{Code: 137, Signal: 9, Cancelled: true}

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
		if m.y.model.holds(certainly, "voter/"+m.host, m.y.lastSync, is("yes")) && len(m.y.voters()) == 3 {
			m.checkOthersAreUp("the quorum", m.y.voters(), false)
		}
		m.shutdown, m.downByFleet = true, true
		return process.Exit{}, nil
	}
	text, err := os.ReadFile(spec.Args[len(spec.Args)-1])
	if err != nil {
		return process.Exit{}, err
	}
	m.active++
	defer func() { m.active-- }()
	if spec.Args[1] == patch.WorkCommand {
		return m.patch(ctx, spec, text)
	}
	if script := strings.TrimSpace(string(text)); strings.HasPrefix(script, shop) {
		return m.runCommit(ctx, script), nil
	}
	r := m.begin(strings.TrimSpace(string(text)), string(receiver.CommandOf(spec.Env)))
	j := r.job
	if !m.work(ctx, map[bool]time.Duration{false: sim.RunTime, true: 25 * time.Second}[j.mode == "slow"]) {
		return killed, nil
	}
	changes := j.kind != associationJob || m.files[j.name] != j.token
	if j.kind == associationJob && changes {
		m.files[j.name] = j.token
		fmt.Fprintln(spec.Stdout, "changed: file")
	}
	switch {
	case j.mode == "fail":
		return process.Exit{Code: 1}, nil
	case j.mode == "reboot" && changes && r.boot == m.boot:
		r.rebooting = true
		return process.Exit{Code: 194}, nil
	}
	r.succeeded = true
	return process.Exit{}, nil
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

// checkOthersAreUp is called when fleet takes this machine out of a group.
func (m *simulatedMachine) checkOthersAreUp(group string, members []string, drains bool) {
	for _, name := range members {
		other, standIn := m.y.machines[name], m.y.machines["copy"]
		if name == m.host || standIn != nil && standIn.host == name {
			continue
		}
		if down := !other.downSince.IsZero() && time.Since(other.downSince) > noticeTime; down || other.drained && drains || other.downByFleet && !drains {
			m.y.violated("second", "fleet took %s out of %s while %s was out", m.name, group, name)
		}
	}
}

// begin checks that a job may start now, and returns its run.
func (m *simulatedMachine) begin(token, command string) *jobRun {
	y, j, now := m.y, m.y.jobs[token], m.y.Now()
	for _, r := range m.runs {
		if r.command == command && (r.rebooting && r.boot != m.boot || j.kind == patchJob || j.mode == "patch") { // it continues
			r.rebooting = false
			return r
		}
	}
	fmt.Printf("  %s starts %s %s, command %.8s\n", m.name, j.kind, token, command)
	since, limit, same := j.sent, 1, func(r *jobRun) bool { return r.job == j }
	switch j.kind {
	case windowJob:
		since, limit = now.Add(-time.Hour), y.starts[j.name+nightOf(now).String()]
		if late := now.Sub(nightOf(now)); late >= 0 && late < time.Hour && y.model.may("paused/"+j.name, "", since) && y.model.may("freeze", "", since) {
			limit++
		}
		same = func(r *jobRun) bool { return r.job.name == j.name && nightOf(r.began).Equal(nightOf(now)) }
	case associationJob:
		since, same = y.audited, func(*jobRun) bool { return false }
		if !y.model.holds(possibly, "definition/"+j.name, since, func(v string) bool { return v != "" }) || !y.model.may("paused/"+j.name, "", since) {
			y.violated("permission", "%s ran association %s, which is paused or removed", m.name, j.name)
		}
	case runbookJob:
		limit = j.approvals
	case commandJob, onceJob, patchJob:
	}
	if j.kind == windowJob && !y.model.may("definition/"+j.name, token, since) {
		y.violated("permission", "%s ran %s, a former version of window %s", m.name, token, j.name)
	}
	if !y.model.selects(possibly, j, m.host, since) {
		y.violated("selection", "%s ran %+v, which does not select it", m.name, *j)
	}
	if !y.model.permits(possibly, j.who, m.host, since) {
		y.violated("permission", "%s ran %+v, whose owner may not use that host", m.name, *j)
	}
	if limit == 0 {
		y.violated("permission", "%s ran %+v, which is paused, frozen, not due or not approved", m.name, *j)
	} else if n := len(y.runsOn(m.host, same)); n >= limit {
		y.violated("twice", "%s has run %+v %d times, but may do so %d times", m.name, *j, n+1, limit)
	}
	m.runs = append(m.runs, &jobRun{job: j, command: command, began: now, boot: m.boot})
	y.ranKinds[j.kind]++
	return m.runs[len(m.runs)-1]
}

// runsOn returns the matching runs on a host and its clones. The caller holds year.world.
func (y *year) runsOn(host string, match func(*jobRun) bool) (runs []*jobRun) {
	for _, m := range y.machines {
		for _, r := range m.runs {
			if m.host == host && match(r) && (r.boot >= 0 || r.succeeded) {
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
		if offered, err = strconv.Atoi(strings.TrimPrefix(o.Snapshot.Name, "level")); err != nil || o.Snapshot.Problem != "" {
			return process.Exit{Code: 1}, nil //nolint:nilerr // the worker fails without its snapshot
		}
	}
	save := func(open *patch.Run) error {
		b, err := json.Marshal(patch.Saved{Open: open})
		return cmp.Or(err, os.WriteFile(filepath.Join(o.Dir, "state.next"), b, 0o600), os.Rename(filepath.Join(o.Dir, "state.next"), filepath.Join(o.Dir, "state.json")))
	}
	var r *jobRun
	if o.Operation == patchspec.Install {
		r = m.begin(o.Before[0], o.Command)
		if r.job.mode == "prod" && (o.Snapshot == nil || !m.y.model.may("snapshot", o.Snapshot.Name, r.job.sent)) {
			m.y.violated("selection", "%s installs from the snapshot %+v", m.name, o.Snapshot)
		}
	}
	if r != nil && m.level < offered {
		if !m.drained {
			if !m.permitted(ctx, spec.Dir, o) || save(&patch.Run{Order: o, Drained: true}) != nil {
				return process.Exit{Code: 1, Cancelled: ctx.Err() != nil}, nil
			}
			if m.drained = true; slices.Contains(dbCluster, m.host) {
				m.checkOthersAreUp("its cluster", dbCluster, true)
			}
		}
		if m.work(ctx, sim.RunTime) {
			m.level, r.rebooting = offered, true
			return process.Exit{Code: 194}, nil
		}
	}
	if m.off {
		return killed, nil
	}
	m.drained = false
	if err := save(nil); err != nil {
		return process.Exit{Code: 1}, nil //nolint:nilerr // the disk is full
	}
	now := m.y.Now().UTC().Truncate(time.Second)
	m.summary = []inventoryspec.PatchSummary{{
		Product: "Debian12", ScanFormat: inventoryspec.N(2), OperationType: o.Operation, ExecutionId: o.Command, OperationStartTime: now, OperationEndTime: now,
		MissingCount: inventoryspec.N(max(0, offered-m.level)),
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

// permitted asks the agent for the leader's permission until it is given or refused.
func (m *simulatedMachine) permitted(ctx context.Context, dir string, o patch.Order) bool {
	question, answer := filepath.Join(dir, "patch.question"), filepath.Join(dir, "patch.answer")
	req := rpc.PatchBeginRequest{Command: fleet.CommandID(o.Command), Drains: true, Packages: []string{"kernel"}}
	if os.WriteFile(question, wire.MustMarshal(&req), 0o600) != nil {
		return false
	}
	for began := time.Now(); m.work(ctx, tick) && time.Since(began) < time.Minute; {
		var resp rpc.PatchBeginResponse
		if b, err := os.ReadFile(answer); err == nil && wire.Unmarshal(b, &resp) == nil {
			if resp.Wait == "" {
				return resp.Stop == ""
			}
			if !m.work(ctx, 2*time.Second) || os.Remove(answer) != nil {
				break
			}
		}
	}
	return false
}
