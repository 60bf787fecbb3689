package year

// The audits of the year simulation compare what the fleet says with the model and the machines.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/access"
	"fleet/node/operator/associations"
	"fleet/node/operator/backups"
	"fleet/node/operator/compliance"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/operator/patching"
	"fleet/node/operator/run"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/targets"
	"fleet/node/operator/voters"
	"fleet/node/operator/windows"
	"fleet/node/sim"
	"fleet/node/spec/inventoryspec"
	"fleet/node/ssm"
)

// An inspection reads the fleet once. Reports take some time to arrive, so a complaint about a
// current status counts only if it lasts.
type inspection struct {
	*year
	ctx     context.Context
	c       *client.Client
	healthy bool // all faults have ended

	warnings   []fleet.Warning
	failures   []string // the IDs of the runs with a failure event
	complaints [][2]string
}

func (i *inspection) complain(check, format string, args ...any) {
	i.complaints = append(i.complaints, [2]string{check, fmt.Sprintf(format, args...)})
}

// audit checks the fleet as it is, ends all faults, and checks it again.
func (y *year) audit([]string) error {
	if y.disturbed {
		y.inspect(false, time.Minute)
	}
	testcheck.NoError(y.T, errors.Join(y.heal(nil), y.bootAll(nil)))
	y.disturbed = false
	if _, err := os.Stat(y.nextRootKey()); err == nil {
		y.insist("finish the rotation of the root key", y.rotateRoot)
	}
	y.insist("resume automation", func() error { return y.as(admin, backups.Resume) })
	y.insist("run a command on every host", y.probe)
	testcheck.NoError(y.T, y.settle(nil))
	began := y.Now()
	y.renewReports()
	y.pass(20 * time.Second)
	y.inspect(true, 5*time.Minute)
	y.checkResources()
	y.world.Lock()
	defer y.world.Unlock()
	y.audited, y.lastSync = began, y.Now()
	return nil
}

func (y *year) probe() error {
	if err := y.run([]string{admin, "all", "ok"}); err != nil {
		return err
	}
	j := y.lastJob(func(*job) bool { return true })
	y.pass(2 * sim.RunTime)
	for _, host := range yearHosts {
		if !y.succeeded(host, func(r *jobRun) bool { return r.job == j }) {
			return fmt.Errorf("%s did not run it; its agent: %v", host, y.machine(host).startErr)
		}
	}
	return nil
}

func (y *year) succeeded(host string, match func(*jobRun) bool) bool {
	y.world.Lock()
	defer y.world.Unlock()
	return slices.ContainsFunc(y.runsOn(host, match), func(r *jobRun) bool { return r.succeeded })
}

func (y *year) inspect(healthy bool, patience time.Duration) {
	for end := time.Now().Add(patience); !y.T.Failed(); y.pass(10 * time.Second) {
		i := &inspection{year: y, healthy: healthy}
		err := y.as(admin, func(ctx context.Context, c *client.Client) error {
			i.ctx, i.c = ctx, c
			for _, check := range []func() error{i.readWarnings, i.checkWrites, i.checkCommands, i.checkWindows, i.checkAssociations, i.checkPatches} {
				if err := check(); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil && healthy {
			i.complain("outage", "cannot read the fleet: %v", err)
		}
		if len(i.complaints) == 0 {
			return
		}
		if time.Now().After(end) {
			y.violated(i.complaints[0][0], "%s\nall complaints: %q\nwarnings: %+v", i.complaints[0][1], i.complaints, i.warnings)
		}
	}
}

func (i *inspection) readWarnings() error {
	status, err := voters.Status(i.ctx, i.c)
	if err != nil {
		return err
	}
	i.warnings = status.Warnings
	return i.c.Events(i.ctx, fleet.ListEventsRequest{On: []string{"failure"}, Since: fleet.InstantOf(i.audited.UnixNano())}, func(batch *client.EventBatch) error {
		for _, e := range batch.Events {
			i.failures = append(i.failures, e.Text("window-execution-id")+e.Text("execution-id"))
		}
		return nil
	})
}

// warns reports whether the status has a warning about some standing work.
func (i *inspection) warns(name string) bool {
	return slices.ContainsFunc(i.warnings, func(w fleet.Warning) bool { return w.Subject == name || w.Code == "AutomationPaused" })
}

// checkWrites requires that every key has one of its possible values. That is then its only one.
func (i *inspection) checkWrites() error {
	stored, err := i.readKeys()
	if err != nil {
		return err
	}
	for _, key := range i.model.keys() {
		if possible := i.model.since(key, i.Now()); !slices.Contains(possible, stored[key]) {
			i.violated("lost", "%s is %q, want one of %q", key, stored[key], possible)
		} else if len(possible) > 1 && i.healthy {
			i.model.set(key, stored[key])
		}
	}
	return nil
}

// readKeys returns the fleet's values of the model's keys.
func (i *inspection) readKeys() (map[string]string, error) {
	stored, yes := map[string]string{}, map[bool]string{true: "yes"}
	nodes, err1 := targets.Describe(i.ctx, i.c, fleet.DescribeNodesRequest{})
	for _, n := range nodes {
		for key, value := range n.Labels {
			stored[key+"/"+n.Name] = value
		}
		stored["voter/"+n.Name] = yes[n.Role == "voter"]
	}
	roles, err2 := access.Roles(i.ctx, i.c)
	for _, r := range roles {
		stored["role/"+r.Name] = r.Description
	}
	people, err3 := access.Operators(i.ctx, i.c)
	if err3 == nil {
		for _, o := range people.Operators {
			stored["person/"+string(o.Name)] = "yes"
		}
	}
	values, err4 := params.Get(i.ctx, i.c, "/", nil, true)
	for _, v := range values {
		stored["parameter"+v.Name] = string(v.Bytes())
	}
	all, err5 := windows.List(i.ctx, i.c)
	for _, w := range all {
		stored["definition/"+w.Name], stored["paused/"+w.Name] = w.Description, yes[w.Paused]
	}
	states, err6 := associations.List(i.ctx, i.c)
	for _, a := range states {
		stored["definition/"+a.Name], stored["paused/"+a.Name] = a.Description, yes[a.Paused]
	}
	freezes, err7 := definitions.List(i.ctx, i.c, fleet.FreezeType)
	stored["freeze"] = yes[len(freezes) > 0]
	var err8 error
	if _, used := i.model.save(i.Now())["snapshot"]; used {
		var sets []*snapshots.View
		sets, err8 = snapshots.List(i.ctx, i.c)
		for _, s := range sets {
			if slices.Contains(s.Labels, "prod") {
				stored["snapshot"] = s.Name
			}
		}
	}
	return stored, errors.Join(err1, err2, err3, err4, err5, err6, err7, err8)
}

// keptFor is how long the fleet must remember a command or run.
const keptFor = 25 * sim.Day

// checkCommands compares the results of commands and runbooks with what the machines did.
func (i *inspection) checkCommands() error {
	for _, j := range i.jobs {
		if j.sent.Before(i.audited.Add(-time.Hour)) && j.execution == "" || i.Now().Sub(j.sent) > keptFor || j.command == "" && j.execution == "" {
			continue
		}
		succeeded, ended, err := i.resultOf(j)
		if fleet.KindOf(err) == fleet.NotFound {
			if j.sent.After(i.rebuilt) {
				i.violated("lost", "the fleet does not know %+v", *j)
			}
			continue
		} else if err != nil {
			return err
		}
		for _, host := range succeeded {
			if !i.succeeded(host, func(r *jobRun) bool { return r.job == j }) {
				i.violated("untrue", "%+v is a Success on %s, but did not succeed there", *j, host)
			}
		}
		if !ended && i.healthy && i.Now().Sub(j.sent) > 9*sim.Day {
			i.complain("due", "%+v has not ended", *j)
		}
	}
	return nil
}

// resultOf returns the hosts on which the fleet says that a job succeeded.
func (i *inspection) resultOf(j *job) (succeeded []string, ended bool, _ error) {
	if j.execution != "" {
		found, err := i.c.Executions(i.ctx, fleet.DescribeExecutionsRequest{ExecutionId: j.execution}, 1)
		if err != nil {
			return nil, false, err
		}
		return i.claimed(j, &found[0], j.sent), found[0].Ended != 0, nil
	}
	d, err := run.Describe(i.ctx, i.c, j.command)
	if err != nil {
		return nil, false, err
	}
	for _, host := range yearHosts {
		at := slices.IndexFunc(d.CommandInvocations, func(inv ssm.CommandInvocation) bool { return inv.InstanceName == host })
		if at >= 0 && d.CommandInvocations[at].Status == "Success" {
			succeeded = append(succeeded, host)
		} else if at >= 0 && d.CommandInvocations[at].Status == "InProgress" && i.healthy && i.succeeded(host, func(r *jobRun) bool { return r.job == j }) {
			i.complain("due", "%+v has succeeded on %s, but is still in progress", *j, host)
		} else if at < 0 && i.covers(j, host, j.sent) {
			i.violated("due", "%+v leaves out %s", *j, host)
		}
	}
	return succeeded, run.IsFinal(d.Command.Status), nil
}

// covers reports whether a job has been for a host all the time since t.
func (i *inspection) covers(j *job, host string, t time.Time) bool {
	return i.model.selects(certainly, j, host, t) && i.model.permits(certainly, j.who, host, t)
}

// claimed returns the hosts on which a job must have succeeded, if its run says so.
func (i *inspection) claimed(j *job, r *fleet.ExecutionView, since time.Time) []string {
	return slices.DeleteFunc(slices.Clone(yearHosts), func(host string) bool { return r.Status != fleet.ExecutionSuccess || !i.covers(j, host, since) })
}

// checkWindows requires for each night since the last audit that a window ran on its hosts, was
// skipped on request, or has a failure event or warning.
func (i *inspection) checkWindows() error {
	for _, name := range []string{"w1", "w2"} {
		if i.model.may("definition/"+name, "", i.Now()) {
			continue
		}
		history, err := i.c.Executions(i.ctx, fleet.DescribeExecutionsRequest{Type: fleet.WindowType, Name: name}, 100)
		if err != nil {
			return err
		}
		slices.Reverse(history)
		history = slices.DeleteFunc(history, func(r fleet.ExecutionView) bool { return r.StartedBy != "" })
		for due := nightOf(i.audited); due.Before(i.Now()); due = due.Add(sim.Day) {
			if token, certain := i.model.certain("definition/"+name, due.Add(-time.Minute)); certain && due.After(i.audited) {
				i.checkNight(i.jobs[token], due, history)
			}
		}
	}
	return nil
}

// checkNight takes the scheduled runs of a window, oldest first.
func (i *inspection) checkNight(j *job, due time.Time, history []fleet.ExecutionView) {
	at := slices.IndexFunc(history, func(r fleet.ExecutionView) bool { return !sim.TimeOf(r.Due).Before(due) })
	if at < 0 {
		if i.healthy && !i.warns(j.name) {
			i.complain("due", "window %s has no run and no warning for %s", j.name, due)
		}
		return
	}
	r := &history[at]
	held := i.model.may("paused/"+j.name, "yes", due) || i.model.may("freeze", "yes", due)
	switch {
	case !sim.TimeOf(r.Due).Equal(due) && r.Status != fleet.ExecutionMissed && r.Status != fleet.ExecutionSkipped:
		i.violated("due", "the history of window %s says nothing about %s; the next run is %+v", j.name, due, *r)
	case r.Status == fleet.ExecutionSuccess:
		for _, host := range i.claimed(j, r, due) {
			if !i.succeeded(host, func(r *jobRun) bool { return r.job == j && nightOf(r.began).Equal(due) }) {
				i.violated("untrue", "window %s did not succeed on %s, but its run is %+v", j.name, host, *r)
			}
		}
	case r.Ended == 0:
		if i.healthy && i.Now().Sub(due) > 3*time.Hour {
			i.complain("due", "a run of window %s has not ended: %+v", j.name, *r)
		}
	case r.Status == fleet.ExecutionSkipped && (held || strings.Contains(r.Reason, "it overlaps run")):
	case i.healthy && !slices.Contains(i.failures, r.ExecutionId) && !i.warns(j.name) && !i.rebuilt.After(due):
		i.complain("due", "nobody was told about %+v", *r)
	}
}

// checkAssociations compares "in sync" with the machines' files, and requires a result or a warning for each host.
func (i *inspection) checkAssociations() error {
	all, err := associations.List(i.ctx, i.c)
	for _, v := range all {
		if i.healthy && v.ActiveVersion != v.Version && !v.Paused && !associations.Busy(&v) && !i.warns(v.Name) {
			i.complain("due", "the change of an association is not in effect, without a warning: %+v, rollout %+v", v, v.Rollout)
		}
		if v.ActiveVersion == 0 {
			continue
		}
		if v.Name == shop {
			i.checkShop(&v)
			continue
		}
		active, err := associations.Active(i.ctx, i.c, &v)
		if err != nil {
			return err
		}
		hosts, err := i.c.AssociationHosts(i.ctx, fleet.DescribeAssociationHostsRequest{Name: v.Name})
		if err != nil {
			return err
		}
		j := i.jobs[active.Description]
		for _, host := range yearHosts {
			var h fleet.AssociationHost
			if at := slices.IndexFunc(hosts, func(h fleet.AssociationHost) bool { return h.Host == host }); at >= 0 {
				h = hosts[at]
			}
			switch {
			case associations.Compliant(&h) && !i.hasState(j, host):
				i.complain("untrue", "%s lacks %s, but the fleet says %+v", host, j.token, h)
			case !i.healthy || v.Paused || associations.Busy(&v) || i.warns(v.Name) || !i.covers(j, host, i.Now()):
			case h.Status == "" || h.Status == fleet.SyncUnknown && h.Reported != fleet.SyncUnknown: // a host reports an interrupted run as unknown
				i.complain("due", "%s has no result of %s and no warning: %+v", host, v.Name, h)
			}
		}
	}
	return err
}

// hasState reports whether a machine has applied an association, unless a person has undone that since its last due time.
func (y *year) hasState(j *job, host string) bool {
	if j.kind == onceJob {
		return y.succeeded(host, func(r *jobRun) bool { return r.job == j })
	}
	y.world.Lock()
	defer y.world.Unlock()
	for _, m := range []*simulatedMachine{y.machines[host], y.machines["copy"]} {
		if m != nil && m.host == host && j.mode != "fail" && (m.files[j.name] == j.token || y.Now().Sub(m.drifted[j.name]) < associationInterval+time.Hour) {
			return true
		}
	}
	return false
}

// checkPatches requires that a compliant host had nothing missing at its last scan.
func (i *inspection) checkPatches() error {
	s, err := compliance.Patches(i.ctx, i.c, "", i.Now(), patching.MaxAge{})
	if err != nil {
		return err
	}
	i.world.Lock()
	defer i.world.Unlock()
	for _, v := range s.Hosts {
		m := i.machines[v.Name]
		if len(m.summary) > 0 && !i.healthy && v.Captured.Before(m.summary[0].OperationEndTime) {
			continue // the verdict has the date of an earlier scan, and the newer one cannot arrive
		}
		if v.Status == patching.Compliant && (len(m.summary) == 0 || m.summary[0].MissingCount != inventoryspec.N(0)) {
			i.complain("untrue", "%s is compliant as of %s, but its last scan is %+v", v.Name, v.Captured, m.summary)
		}
	}
	return nil
}

// resources is what the idle fleet uses.
type resources struct{ heapMiB, diskMiB, files, goroutines int }

// checkResources allows the idle fleet to grow by a fixed amount after its first audit.
func (y *year) checkResources() {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	files, err := os.ReadDir("/proc/self/fd")
	testcheck.NoError(y.T, err)
	now := resources{heapMiB: int(stats.HeapAlloc >> 20), files: len(files), goroutines: runtime.NumGoroutine()}
	for _, name := range yearHosts {
		s := y.diskSpace(name)
		now.diskMiB = max(now.diskMiB, int(s.Blocks-s.Bfree)*int(s.Bsize)>>20)
	}
	if fmt.Printf("  resources %+v\n", now); y.first == (resources{}) {
		y.first = now
	}
	if now.heapMiB > y.first.heapMiB+32 || now.diskMiB > y.first.diskMiB+16 || now.files > y.first.files+24 || now.goroutines > y.first.goroutines*3/2 {
		y.violated("bounded", "the fleet used %+v, and now uses %+v", y.first, now)
	}
}
