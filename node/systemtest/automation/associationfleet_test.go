package automation

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/command/receiver"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/inventoryspec"
	"fleet/node/ssm"
	"fleet/node/system/process"
	"fleet/raftfsm/state"
)

// stateFleet is a simulation with associations. Instead of running a script, its hosts record
// and print its text, and fail if it contains "bad".
type stateFleet struct {
	*sim.Fleet

	mu      sync.Mutex // guards applied
	applied []application

	sharedScripts bool // windows and runbooks run the script of an association, and may overlap with it
}

// An application records one run of an association's script on a host.
type application struct {
	host, script string
	rollout      bool
	began, ended time.Time // monotonic
}

// withState is like sim.Run, for a stateFleet. After the test, it checks that no runs overlapped.
func withState(t *testing.T, voters, agents int, o sim.Options, test func(f *stateFleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f, configure := &stateFleet{}, o.Configure
		o.Configure = func(name string, c *node.Config) {
			c.Starter = f.starter(name, c.Starter)
			if configure != nil {
				configure(name, c)
			}
		}
		f.Fleet = sim.NewWith(t, voters, agents, o)
		defer f.StopAll()
		f.AdvanceClocks(10 * time.Minute) // skip past the jitter window of a midnight cron() schedule
		time.Sleep(35 * time.Second)

		test(f)
		if !f.sharedScripts {
			f.checkNoOverlap()
		}
	})
}

// starter wraps a host's fake process, so that it records and prints each script.
func (f *stateFleet) starter(host string, child process.Starter) process.Starter {
	return func(ctx context.Context, spec process.Spec) (process.Exit, error) {
		command := receiver.CommandOf(spec.Env)
		if command == "" {
			return child(ctx, spec)
		}
		text, err := os.ReadFile(spec.Args[len(spec.Args)-1])
		if err != nil {
			return process.Exit{}, err
		}
		script := strings.TrimSpace(string(text))

		f.mu.Lock()
		i := len(f.applied)
		f.applied = append(f.applied, application{
			host: host, script: script, rollout: fleet.IsDerivedID(string(command)), began: time.Now(),
		})
		f.mu.Unlock()

		exit, err := child(ctx, spec)
		fmt.Fprintln(spec.Stdout, script)
		if strings.Contains(script, "bad") && exit.Code == 0 {
			exit.Code = 1
		}

		f.mu.Lock()
		defer f.mu.Unlock()
		f.applied[i].ended = time.Now()
		return exit, err
	}
}

// applications returns the runs of a script on a host. Empty arguments match all.
func (f *stateFleet) applications(host, script string) []application {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.applied), func(a application) bool {
		return (host != "" && a.host != host) || (script != "" && a.script != script)
	})
}

// count returns the number of applications.
func (f *stateFleet) count(host, script string) int { return len(f.applications(host, script)) }

// checkNoOverlap fails the test if two runs of an association overlapped on a host. The first
// word of a script identifies its association.
func (f *stateFleet) checkNoOverlap() {
	f.T.Helper()
	last := map[string]application{}
	for _, a := range f.applications("", "") {
		key := a.host + " " + strings.Fields(a.script)[0]
		if before, ok := last[key]; ok && (before.ended.IsZero() || before.ended.After(a.began)) {
			f.T.Errorf("the runs %+v and %+v overlap, want one after the other", before, a)
		}
		last[key] = a
	}
}

// store returns a snapshot of the leader's state.
func (f *stateFleet) store() *state.Store {
	return f.Nodes[f.AwaitLeader()].Voter().Store().Snapshot()
}

// version returns the newest version of a definition, or 0 if there is none.
func (f *stateFleet) version(typ, name string) uint32 {
	if d := f.store().Definition(typ, name); d != nil {
		return d.Newest().N
	}
	return 0
}

// everyHost returns an association that runs a script on all hosts.
func everyHost(script, schedule string) *fleet.Association {
	return &fleet.Association{Script: script, Schedule: schedule, Targets: []fleet.WindowTarget{{All: true}}}
}

// webHosts returns an association that runs a script on the hosts with the label role=web.
func webHosts(script, schedule string) *fleet.Association {
	a := everyHost(script, schedule)
	a.Targets = []fleet.WindowTarget{{Labels: []fleet.LabelFilter{{Key: "role", Values: []string{"web"}}}}}
	return a
}

// associate stores the next version of an association.
func (f *stateFleet) associate(name string, a *fleet.Association) {
	f.T.Helper()
	content, err := json.Marshal(a)
	testcheck.NoError(f.T, err)
	item := fleet.DefineItem{Name: name, Expect: f.version(fleet.AssociationType, name)}
	f.Define(fleet.AssociationType, client.Change{DefineItem: item, Content: content})
}

// rollOut makes a change, and returns the rollout that follows it once that has ended.
func (f *stateFleet) rollOut(name string, change func()) *state.Execution {
	f.T.Helper()
	before := f.store().Rollouts(name).Last
	change()

	var last *state.Execution
	f.Await(10*time.Minute, "the rollout of "+name+" ends", func() bool {
		last = f.store().Rollouts(name).Last
		return last != nil && (before == nil || last.ID != before.ID)
	})
	return last
}

// activate stores an association, and waits until its rollout has passed and the hosts know that.
func (f *stateFleet) activate(name string, a *fleet.Association) {
	f.T.Helper()
	if e := f.rollOut(name, func() { f.associate(name, a) }); !e.Activated {
		f.T.Fatalf("got the rollout %+v, want it to activate %s", e.Execution, name)
	}
	time.Sleep(3 * time.Second)
}

// pause pauses or resumes an association, and waits until the hosts know that.
func (f *stateFleet) pause(name string, paused bool) {
	f.T.Helper()
	move := fleet.LabelMove{Label: fleet.PausedLabel, From: f.store().Definition(fleet.AssociationType, name).Labelled(fleet.PausedLabel)}
	version := f.version(fleet.AssociationType, name)
	if paused {
		move.To = version
	}

	f.Define(fleet.AssociationType, client.Change{DefineItem: fleet.DefineItem{Name: name, Expect: version, Labels: []fleet.LabelMove{move}}})
	time.Sleep(3 * time.Second)
}

// row returns what a host reports about an association, or the zero value.
func (f *stateFleet) row(host, name string) inventoryspec.Association {
	for _, row := range f.Nodes[host].Associations.Status() {
		if row.Name == name {
			return row
		}
	}
	return inventoryspec.Association{}
}

// expectRows requires a version and status on some hosts, by default on all that run.
func (f *stateFleet) expectRows(name string, version int, status fleet.SyncStatus, hosts ...string) {
	f.T.Helper()
	if len(hosts) == 0 {
		hosts = f.names()
	}
	for _, host := range hosts {
		if row := f.row(host, name); row.Version != inventoryspec.N(version) || row.Status != string(status) {
			f.T.Errorf("%s reports %+v, want version %d and status %s", host, row, version, status)
		}
	}
}

// names returns the sorted names of the running hosts.
func (f *stateFleet) names() []string { return slices.Sorted(maps.Keys(f.Nodes)) }

// expectRuns requires that each running host starts a script n times while pass runs.
func (f *stateFleet) expectRuns(when, script string, n int, pass func()) {
	f.T.Helper()
	before := map[string]int{}
	for host := range f.Hosts {
		before[host] = f.count(host, script)
	}

	pass()

	for _, host := range f.names() {
		if got := f.count(host, script) - before[host]; got != n {
			f.T.Errorf("%s: %s ran %q %d times, want %d", when, host, script, got, n)
		}
	}
}

// skip sets all clocks forward, and lets the hosts notice that.
func (f *stateFleet) skip(d time.Duration) {
	f.AdvanceClocks(d)
	time.Sleep(40 * time.Second)
}

// nextDay advances the clocks to noon of the next day, so that the nightly schedule comes due once.
func (f *stateFleet) nextDay() {
	f.skip(f.Now().Truncate(24 * time.Hour).Add(36 * time.Hour).Sub(f.Now()))
}

// runNow runs an association on request, and waits until the hosts have finished.
func (f *stateFleet) runNow(name string) {
	f.T.Helper()
	f.rollOut(name, func() {
		f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.AssociationType, Name: name}, nil)
	})
	time.Sleep(10 * time.Second)
}

// token returns a join token for a number of hosts.
func (f *stateFleet) token(hosts int, labels ...ssm.Tag) identity.JoinToken {
	f.T.Helper()
	code, err := identity.NewCode()
	testcheck.NoError(f.T, err)
	key := code.Key().Public()
	var made ssm.CreateActivationResult
	f.Call("CreateActivation", ssm.CreateActivationRequest{RegistrationLimit: hosts, PublicKey: key[:], Tags: labels}, &made)

	_, root := f.RootKey()
	public := root.Public()
	return identity.JoinToken{
		Root: fleet.Sum(public[:]), Activation: fleet.ActivationID(made.ActivationId), Code: code, Addresses: []string{f.Address("n1")},
	}
}

// join enrolls and starts another host.
func (f *stateFleet) join(name string) {
	f.T.Helper()
	h := f.Net.Host(fmt.Sprintf("10.0.1.%d", len(f.Hosts)))
	f.Hosts[name] = h
	f.SetSkew(name, time.Until(f.Now()))

	_, err := enrollment.Join(f.T.Context(), enrollment.JoinOptions{
		DataDir: f.DataDir(name), Token: f.token(1), NodeName: name, Advertise: f.Address(name), Now: f.Clock(name), Dial: h.DialContext,
	})
	testcheck.NoError(f.T, err)
	f.Start(name)
}

// stored counts the files and bytes below a host's data directory.
func (f *stateFleet) stored(host, dir string) (files int, size int64) {
	f.T.Helper()
	testcheck.NoError(f.T, filepath.Walk(filepath.Join(f.DataDir(host), dir), func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			files, size = files+1, size+info.Size()
		}
		return err
	}))
	return files, size
}

// withDocument stores a document with a step for each line of a script, and returns an association for it.
func (f *stateFleet) withDocument(script, schedule string) *fleet.Association {
	f.T.Helper()
	var steps []string
	for i, line := range strings.Split(script, "\n") {
		steps = append(steps, fmt.Sprintf(`{"action":"aws:runShellScript","name":"s%d","inputs":{"runCommand":[%q]}}`, i, line))
	}
	f.Define("Document", client.Change{
		DefineItem: fleet.DefineItem{Name: "Steps"},
		Content:    fmt.Appendf(nil, `{"schemaVersion":"2.2","mainSteps":[%s]}`, strings.Join(steps, ",")),
	})

	a := everyHost("", schedule)
	a.Document, a.FollowDocuments = "Steps", true
	return a
}
