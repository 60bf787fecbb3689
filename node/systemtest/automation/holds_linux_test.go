package automation

// People, associations, reboots with scripts and exit code 194 take the members of a cluster out of service in
// random order, with cancellations, timeouts, removals and crashes. Their scripts are real, and keep a file for
// each host that stands for the load balancer. That file is the witness.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/command/receiver"
	"fleet/node/document"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/node/system/process"
)

var members = []string{"n2", "n3", "n4"}

// The scripts run in the witness's folder, and find their host's name in their own path. HOST.out and
// HOST.rebooting mean that the host gets no requests, and HOST.person that someone works on it.
const (
	scriptStart = `host=$(basename "$(dirname "$(dirname "$0")")"); cd %s; `

	drainScript = `[ -e $host.out ] || for other in *.out *.rebooting; do
  [ ! -e "$other" ] || [ "$other" = $host.rebooting ] || echo "$host was drained despite $other" >>violations
done
touch $host.out; echo >>drains`
	undrainScript = `[ ! -e $host.person ] || echo "$host returned during a person's work" >>violations; rm -f $host.out`
	healthScript  = `[ ! -e $host.sick ]`
)

// checkingTime is how long a held host may be in service, for the health scripts of all holders.
const checkingTime = 4 * time.Minute

// heldCluster is the state of one simulation.
type heldCluster struct {
	*sim.Fleet
	api     *client.Client
	random  *rand.Rand
	witness string

	last      string               // the ID of the last command
	draining  map[string]string    // by host, the ID of a person's drain that has not ended
	bootAt    map[string]time.Time // when each stopped host starts
	agreedAt  map[string]time.Time // when the holds of each host last agreed with the witness
	sawFailed bool

	mu    sync.Mutex // guards boots
	boots map[string]int
}

func TestHoldsAndTurnsAtRandom(t *testing.T) {
	testcheck.Long(t)
	first := uint64(1)
	if os.Getenv("FLEET_SEED") != "" {
		first = sim.Seed(t)
	}
	for seed := first; seed < first+2; seed++ {
		c := &heldCluster{
			random:   rand.New(rand.NewPCG(seed, 0)),
			witness:  t.TempDir(),
			draining: map[string]string{},
			bootAt:   map[string]time.Time{},
			agreedAt: map[string]time.Time{},
			boots:    map[string]int{},
		}
		sim.Run(t, 1, len(members), sim.Options{Configure: c.configure}, func(f *sim.Fleet) {
			c.Fleet, c.api = f, f.Client()
			defer c.api.Close()
			c.simulate()
		})

		if violations, _ := os.ReadFile(c.file("violations")); len(violations) > 0 {
			t.Fatalf("seed %d:\n%s", seed, violations)
		}
		if drains, _ := os.ReadFile(c.file("drains")); len(drains) < 10 || !c.sawFailed {
			t.Errorf("seed %d proves little: %d drains; a failed hold: %t", seed, len(drains), c.sawFailed)
		}
	}
}

func (c *heldCluster) simulate() {
	for _, name := range members {
		_, err := targets.ChangeLabels(c.T.Context(), c.api, fleet.NodeView{InstanceId: c.ID(name)},
			[]ssm.Tag{{Key: fleet.ClusterLabel, Value: "db"}}, nil)
		testcheck.NoError(c.T, err)
	}

	actions := []func(host string){
		c.drain, c.drain, c.release, c.release, c.releaseAll, c.associate, c.associate, c.removeAssociation,
		c.rebootWithScripts, c.rebootAll, c.cancel, c.crash, c.sicken,
	}
	for range 80 {
		actions[c.random.IntN(len(actions))](members[c.random.IntN(len(members))])
		c.wait([]time.Duration{0, 3 * time.Second, 20 * time.Second, 2 * time.Minute}[c.random.IntN(4)])
	}
}

func (c *heldCluster) file(name string) string { return filepath.Join(c.witness, name) }

func (c *heldCluster) has(name string) bool {
	_, err := os.Stat(c.file(name))
	return err == nil
}

func (c *heldCluster) set(name string, present bool) {
	if present {
		testcheck.NoError(c.T, os.WriteFile(c.file(name), nil, 0o600))
	} else {
		testcheck.NoError(c.T, os.RemoveAll(c.file(name)))
	}
}

func (c *heldCluster) script(text string) string { return fmt.Sprintf(scriptStart, c.witness) + text }

func (c *heldCluster) scripts() run.RebootScripts {
	return run.RebootScripts{
		Before: []string{c.script(drainScript)},
		After:  []string{c.script(undrainScript)},
		Health: []string{c.script(healthScript)},
	}
}

// send sends a command. A host that has just crashed is no reason to fail.
func (c *heldCluster) send(command *run.Command, hosts ...string) string {
	selection, err := targets.Resolve(c.T.Context(), c.api, targets.Selector{Sets: hosts})
	testcheck.NoError(c.T, err)
	_, err = command.Bind(c.T.Context(), c.api, selection)
	testcheck.NoError(c.T, err)
	sent, err := command.Send(c.T.Context(), c.api)
	testcheck.NoError(c.T, err)
	c.last = sent.CommandId
	return sent.CommandId
}

func (c *heldCluster) drain(host string) {
	s := c.scripts()
	command, err := run.Drain("work", s.Before, s.After, s.Health)
	testcheck.NoError(c.T, err)
	c.draining[host] = c.send(command, host)
}

func (c *heldCluster) release(host string) {
	delete(c.draining, host)
	c.set(host+".person", false)
	command, err := run.Release("", nil, nil, false)
	testcheck.NoError(c.T, err)
	c.send(command, host)
}

func (c *heldCluster) releaseAll(string) {
	for _, host := range members {
		c.set(host+".sick", false)
		c.release(host)
	}
}

// associate stores a version that works, fails, or makes its hosts sick.
func (c *heldCluster) associate(string) {
	s := c.scripts()
	a := &fleet.Association{
		Script:   fmt.Sprint([]string{"work", "work", "fail", "sicken"}[c.random.IntN(4)], " ", c.random.Int()),
		Targets:  []fleet.WindowTarget{{Labels: []fleet.LabelFilter{{Key: fleet.ClusterLabel, Values: []string{"db"}}}}},
		Schedule: "rate(10 minutes)",
		Before:   s.Before[0], After: s.After[0], Health: s.Health[0],
	}
	_, err := associations.Put(c.T.Context(), c.api, fmt.Sprint("app", c.random.IntN(2)), a, "", false)
	testcheck.NoError(c.T, err)
}

func (c *heldCluster) removeAssociation(string) {
	_, err := definitions.Remove(c.T.Context(), c.api, fleet.AssociationType, []string{fmt.Sprint("app", c.random.IntN(2))})
	if fleet.KindOf(err) != fleet.NotFound {
		testcheck.NoError(c.T, err)
	}
}

// rebootWithScripts can time out during its health check.
func (c *heldCluster) rebootWithScripts(host string) {
	command, err := run.RebootWithScripts([]time.Duration{time.Minute, time.Hour}[c.random.IntN(2)], c.scripts(), run.Options{})
	testcheck.NoError(c.T, err)
	c.send(command, host)
}

func (c *heldCluster) rebootAll(string) {
	parameters := map[string][]string{"commands": {"restart"}, "executionTimeout": {"300"}}
	c.send(run.Document("AWS-RunShellScript", parameters, run.Options{}), members...)
}

func (c *heldCluster) cancel(string) {
	if c.last != "" {
		_ = c.api.Call(c.T.Context(), "CancelCommand", ssm.CancelCommandRequest{CommandId: c.last}, nil) // it may have ended
	}
}

func (c *heldCluster) sicken(host string) { c.set(host+".sick", true) }

// crash stops an agent, but not the application.
func (c *heldCluster) crash(host string) {
	if c.Nodes[host] != nil {
		c.Crash(host)
		c.bootAt[host] = time.Now().Add(10 * time.Second)
	}
}

// wait lets time pass, reboots the hosts that ask for it, and compares the holds with the witness.
func (c *heldCluster) wait(d time.Duration) {
	const tick = time.Second
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(tick) {
		for _, host := range members {
			c.manage(host)
			c.compare(host)
		}
	}
}

func (c *heldCluster) manage(host string) {
	switch stopped := c.Nodes[host] == nil; {
	case !stopped && c.has(host+".rebooting"):
		c.crash(host)
	case stopped && !time.Now().Before(c.bootAt[host]):
		if c.has(host + ".rebooting") {
			c.mu.Lock()
			c.boots[host]++
			c.mu.Unlock()
			c.set(host+".rebooting", false)
		}
		c.Start(host)
	}
}

func (c *heldCluster) compare(host string) {
	store := c.Nodes["n1"].Voter().Store()
	if id := c.draining[host]; id != "" && store.Command(fleet.CommandID(id)).Count(fleet.Success) == 1 {
		delete(c.draining, host)

		// An earlier release may have ended after the drain.
		byPerson := func(h fleet.Hold) bool { return h.Kind == fleet.HoldByPerson && h.Reason == "work" }
		c.set(host+".person", !c.isBeingReleased() && slices.ContainsFunc(store.HostHolds(c.ID(host)), byPerson))
	}

	holds := store.HostHolds(c.ID(host))
	c.sawFailed = c.sawFailed || slices.ContainsFunc(holds, func(h fleet.Hold) bool { return h.Failed })
	if held := len(holds) > 0; held == c.has(host+".out") || c.agreedAt[host].IsZero() {
		c.agreedAt[host] = time.Now()
	}
	if time.Since(c.agreedAt[host]) > checkingTime {
		c.T.Fatalf("%s has the holds %v, but is out of service: %t", host, holds, c.has(host+".out"))
	}
}

func (c *heldCluster) isBeingReleased() bool {
	releases := func(command *fleet.Command) bool { return command.DocumentName == document.Release }
	return slices.ContainsFunc(c.Nodes["n1"].Voter().Store().OpenCommands(), releases)
}

func (c *heldCluster) configure(name string, cfg *node.Config) {
	m := heldMachine{c, name}
	cfg.Starter = m.start
	cfg.Simulation.BootSystem = m
	cfg.Restart = true
	cfg.PatchRoot = c.witness // it has no systemd
}

// heldMachine runs the processes of one host.
type heldMachine struct {
	c    *heldCluster
	name string
}

func (heldMachine) CheckBootable(context.Context) error { return nil }
func (heldMachine) Inhibitors(context.Context) string   { return "" }

func (m heldMachine) BootID() (string, error) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	return fmt.Sprint("boot ", m.c.boots[m.name]), nil
}

func (m heldMachine) start(ctx context.Context, spec process.Spec) (process.Exit, error) {
	if spec.Spawned != nil {
		if err := spec.Spawned(process.Identity{PID: 1, Start: 1, Boot: "bubble"}); err != nil {
			return process.Exit{}, err
		}
	}

	switch {
	case filepath.Base(spec.Args[0]) == "shutdown":
		m.beginReboot()
		return process.Exit{}, nil
	case spec.Args[1] == patch.WorkCommand:
		return m.runPatchWorker(ctx, spec)
	}

	text, err := os.ReadFile(spec.Args[len(spec.Args)-1])
	if err != nil {
		return process.Exit{}, err
	}
	return m.runScript(ctx, spec, strings.Fields(string(text))[0]), nil
}

func (m heldMachine) beginReboot() {
	for _, other := range members {
		if other != m.name && !m.c.has(m.name+".out") && (m.c.has(other+".out") || m.c.has(other+".rebooting")) {
			m.c.T.Errorf("%s rebooted while %s was out of service", m.name, other)
		}
	}
	m.c.set(m.name+".rebooting", true)
}

func (m heldMachine) runScript(ctx context.Context, spec process.Spec, word string) process.Exit {
	if word == "restart" {
		marker := fmt.Sprint(m.name, ".", receiver.CommandOf(spec.Env))
		if m.c.has(marker) {
			return process.Exit{}
		}
		m.c.set(marker, true)
		return process.Exit{Code: 194}
	}

	if !sleep.For(ctx, 10*time.Second) {
		return process.Exit{Code: 137, Signal: 9, Cancelled: true}
	}
	if !m.c.has(m.name + ".out") {
		m.c.T.Errorf("an association changed %s in service", m.name)
	}
	m.c.set(m.name+".sick", word == "sicken")
	if word == "fail" {
		return process.Exit{Code: 1}
	}
	return process.Exit{}
}

// runPatchWorker runs the real worker in this process, with the simulated boot ID.
func (m heldMachine) runPatchWorker(ctx context.Context, spec process.Spec) (process.Exit, error) {
	path := spec.Args[2]
	var order patch.Order
	b, err := os.ReadFile(path)
	if err := errors.Join(err, json.Unmarshal(b, &order)); err != nil {
		return process.Exit{}, err
	}
	order.Boot, _ = m.BootID()
	b, err = json.Marshal(order)
	if err := errors.Join(err, os.WriteFile(path, b, 0o600)); err != nil {
		return process.Exit{}, err
	}

	limited, cancel := context.WithTimeout(ctx, spec.Timeout)
	defer cancel()
	code, err := patch.Work(limited, path, io.Discard, io.Discard)
	return process.Exit{Code: code, Cancelled: ctx.Err() != nil, TimedOut: ctx.Err() == nil && limited.Err() != nil}, err
}
