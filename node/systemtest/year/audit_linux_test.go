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
	complaints []complaint
}

// A complaint becomes a violation of its check if it lasts.
type complaint struct{ check, text string }

func (i *inspection) complain(check, format string, args ...any) {
	i.complaints = append(i.complaints, complaint{check, fmt.Sprintf(format, args...)})
}

// audit checks the fleet as it is, ends all faults, and checks it again.
func (y *year) audit([]string) error {
	if y.disturbed {
		y.inspect(time.Minute)
	}

	// Do what an administrator does after an incident.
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
	y.inspect(5 * time.Minute)
	y.checkResources()

	y.world.Lock()
	defer y.world.Unlock()
	y.audited, y.lastSync = began, y.Now()
	return nil
}

// probe returns an error unless a new command succeeds on every host.
func (y *year) probe() error {
	if err := y.run([]string{admin, "all", "ok"}); err != nil {
		return err
	}
	j := y.lastJob(func(*job) bool { return true })
	y.pass(2 * sim.RunTime)

	for _, host := range yearHosts {
		if !y.succeeded(host, runOf(j)) {
			return fmt.Errorf("%s did not run it; its agent: %v", host, y.machine(host).startErr)
		}
	}
	return nil
}

// succeeded reports whether a matching run has really succeeded on a host.
func (y *year) succeeded(host string, match func(*jobRun) bool) bool {
	y.world.Lock()
	defer y.world.Unlock()
	return slices.ContainsFunc(y.runsOn(host, match), func(r *jobRun) bool { return r.succeeded })
}

// inspect repeats inspections until one has no complaint. A disturbed fleet may be unreadable or
// late, but must not say anything untrue.
func (y *year) inspect(patience time.Duration) {
	for end := time.Now().Add(patience); !y.T.Failed(); y.pass(10 * time.Second) {
		i := &inspection{year: y, healthy: !y.disturbed}
		if err := y.as(admin, i.checkAll); err != nil && i.healthy {
			i.complain("outage", "cannot read the fleet: %v", err)
		}

		if len(i.complaints) == 0 {
			return
		}
		if time.Now().After(end) {
			first := i.complaints[0]
			y.violated(first.check, "%s\nall complaints: %q\nwarnings: %+v", first.text, i.complaints, i.warnings)
		}
	}
}

// checkAll returns an error only if it cannot read the fleet.
func (i *inspection) checkAll(ctx context.Context, c *client.Client) error {
	i.ctx, i.c = ctx, c
	checks := []func() error{i.readWarnings, i.checkWrites, i.checkCommands, i.checkWindows, i.checkAssociations, i.checkPatches}
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// readWarnings reads what the fleet has told its operators: its warnings, and the failures since the last audit.
func (i *inspection) readWarnings() error {
	status, err := voters.Status(i.ctx, i.c)
	if err != nil {
		return err
	}
	i.warnings = status.Warnings

	req := fleet.ListEventsRequest{On: []string{"failure"}, Since: fleet.InstantOf(i.audited.UnixNano())}
	return i.c.Events(i.ctx, req, func(batch *client.EventBatch) error {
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
	stored := map[string]string{}

	nodes, nodesErr := targets.Describe(i.ctx, i.c, fleet.DescribeNodesRequest{})
	for _, n := range nodes {
		for key, value := range n.Labels {
			stored[key+"/"+n.Name] = value
		}
		stored["voter/"+n.Name] = yesIf(n.Role == "voter")
	}

	roles, rolesErr := access.Roles(i.ctx, i.c)
	for _, r := range roles {
		stored["role/"+r.Name] = r.Description
	}

	people, peopleErr := access.Operators(i.ctx, i.c)
	if peopleErr == nil {
		for _, o := range people.Operators {
			stored["person/"+string(o.Name)] = "yes"
		}
	}

	values, parametersErr := params.Get(i.ctx, i.c, "/", nil, true)
	for _, v := range values {
		stored["parameter"+v.Name] = string(v.Bytes())
	}

	allWindows, windowsErr := windows.List(i.ctx, i.c)
	for _, w := range allWindows {
		stored["definition/"+w.Name] = w.Description
		stored["paused/"+w.Name] = yesIf(w.Paused)
	}

	allAssociations, associationsErr := associations.List(i.ctx, i.c)
	for _, a := range allAssociations {
		stored["definition/"+a.Name] = a.Description
		stored["paused/"+a.Name] = yesIf(a.Paused)
	}

	freezes, freezesErr := definitions.List(i.ctx, i.c, fleet.FreezeType)
	stored["freeze"] = yesIf(len(freezes) > 0)

	var snapshotsErr error
	if slices.Contains(i.model.keys(), "snapshot") {
		var sets []*snapshots.View
		sets, snapshotsErr = snapshots.List(i.ctx, i.c)
		for _, s := range sets {
			if slices.Contains(s.Labels, "prod") {
				stored["snapshot"] = s.Name
			}
		}
	}

	return stored, errors.Join(nodesErr, rolesErr, peopleErr, parametersErr, windowsErr, associationsErr, freezesErr, snapshotsErr)
}

// keptFor is how long the fleet must remember a command or run.
const keptFor = 25 * sim.Day

// checkCommands compares the results of commands and runbooks with what the machines did.
func (i *inspection) checkCommands() error {
	for _, j := range i.jobs {
		acknowledged := j.command != "" || j.execution != ""
		alreadyAudited := j.execution == "" && j.sent.Before(i.audited.Add(-time.Hour)) // a runbook can wait for days
		if !acknowledged || alreadyAudited || i.Now().Sub(j.sent) > keptFor {
			continue
		}

		succeeded, ended, err := i.resultOf(j)
		if fleet.KindOf(err) == fleet.NotFound {
			if j.sent.After(i.rebuilt) {
				i.violated("lost", "the fleet does not know %+v", *j)
			}
			continue
		}
		if err != nil {
			return err
		}

		for _, host := range succeeded {
			if !i.succeeded(host, runOf(j)) {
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
		if at < 0 {
			if i.covers(j, host, j.sent) {
				i.violated("due", "%+v leaves out %s", *j, host)
			}
			continue
		}

		switch d.CommandInvocations[at].Status {
		case "Success":
			succeeded = append(succeeded, host)
		case "InProgress":
			if i.healthy && i.succeeded(host, runOf(j)) {
				i.complain("due", "%+v has succeeded on %s, but is still in progress", *j, host)
			}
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
	if r.Status != fleet.ExecutionSuccess {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(yearHosts), func(host string) bool { return !i.covers(j, host, since) })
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
			token, certain := i.model.certain("definition/"+name, due.Add(-time.Minute))
			if certain && due.After(i.audited) {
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

	// A later run accounts for this night only if it says that runs were missed or skipped.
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
		// A person has caused this, so it needs no warning.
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
		if err := i.checkAssociationHosts(&v); err != nil {
			return err
		}
	}
	return err
}

// checkAssociationHosts checks each host's status for the active version of an association.
func (i *inspection) checkAssociationHosts(v *fleet.AssociationView) error {
	active, err := associations.Active(i.ctx, i.c, v)
	if err != nil {
		return err
	}
	hosts, err := i.c.AssociationHosts(i.ctx, fleet.DescribeAssociationHostsRequest{Name: v.Name})
	if err != nil {
		return err
	}

	j := i.jobs[active.Description]
	resultsAreDue := i.healthy && !v.Paused && !associations.Busy(v) && !i.warns(v.Name)
	for _, host := range yearHosts {
		var h fleet.AssociationHost
		if at := slices.IndexFunc(hosts, func(h fleet.AssociationHost) bool { return h.Host == host }); at >= 0 {
			h = hosts[at]
		}

		// A host reports an interrupted run as unknown, and that counts as a result.
		noResult := h.Status == "" || (h.Status == fleet.SyncUnknown && h.Reported != fleet.SyncUnknown)
		switch {
		case associations.Compliant(&h) && !i.hasState(j, host):
			i.complain("untrue", "%s lacks %s, but the fleet says %+v", host, j.token, h)
		case resultsAreDue && noResult && i.covers(j, host, i.Now()):
			i.complain("due", "%s has no result of %s and no warning: %+v", host, v.Name, h)
		}
	}
	return nil
}

// hasState reports whether a machine has applied an association, unless a person has undone that since its last due time.
func (y *year) hasState(j *job, host string) bool {
	if j.kind == onceJob {
		return y.succeeded(host, runOf(j))
	}
	if j.mode == "fail" {
		return false
	}

	y.world.Lock()
	defer y.world.Unlock()
	for _, m := range []*simulatedMachine{y.machines[host], y.machines[cloneName]} {
		if m == nil || m.host != host {
			continue
		}
		driftedRecently := y.Now().Sub(m.drifted[j.name]) < associationInterval+time.Hour
		if m.files[j.name] == j.token || driftedRecently {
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
	fmt.Printf("  resources %+v\n", now)
	if y.first == (resources{}) {
		y.first = now
	}

	limit := resources{
		heapMiB:    y.first.heapMiB + 32,
		diskMiB:    y.first.diskMiB + 16,
		files:      y.first.files + 24,
		goroutines: y.first.goroutines * 3 / 2,
	}
	if now.heapMiB > limit.heapMiB || now.diskMiB > limit.diskMiB || now.files > limit.files || now.goroutines > limit.goroutines {
		y.violated("bounded", "the fleet used %+v, and now uses %+v; want at most %+v", y.first, now, limit)
	}
}
