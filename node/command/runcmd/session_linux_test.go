package runcmd

import (
	"context"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
	"fleet/raftfsm/entry"
)

const sessionSteps = `{"schemaVersion":"2.2","mainSteps":[{"action":"test:session","name":"s","inputs":{}}]}`

type revocable struct {
	servedFunc
	revoked bool
}

func (r revocable) Revoked(context.Context, fleet.CommandID) (bool, error) { return r.revoked, nil }

func TestSessionAfterCrash(t *testing.T) {
	for _, name := range []string{"interrupted", "killed before recovery", "killed after recovery", "revoked"} {
		t.Run(name, func(t *testing.T) {
			w, dir, killed := newWorld(time.Now()), t.TempDir(), false
			h := w.newHost(t, dir, func(c *Config) {
				c.Plugins = Plugins{"test:session": revocable{revoked: name == "revoked"}}
				c.Kill = func(context.Context, process.Identity) (int, error) { killed = true; return 1, nil }
			})
			d := w.delivery(w.order(1, sessionSteps, nil))
			d.DocumentName = entry.SessionDocument
			h.deliver(t, d)
			testcheck.NoError(t, h.journal.Start(commandKey(1), time.Now().UnixNano(), 0))
			testcheck.NoError(t, h.journal.Spawn(commandKey(1), journal.Spawned{PID: 7}))
			if name == "killed before recovery" {
				h.cancel(t, w.cancellation(1))
			}
			h.start()
			h.reports(t, 1)
			if name == "killed after recovery" {
				h.cancel(t, w.cancellation(1))
			}
			h.halt(t)
			if killed != (name != "interrupted") {
				t.Errorf("killed: %v", killed)
			}
		})
	}
}

func TestDepartIsNotAnOperatorCancel(t *testing.T) {
	w := newWorld(time.Now())
	started, cancelled := make(chan struct{}), make(chan bool, 1)
	h := w.newHost(t, t.TempDir(), func(c *Config) {
		c.Plugins = Plugins{"test:session": servedFunc{func(ctx context.Context, _ *Task) Outcome {
			started <- struct{}{}
			<-ctx.Done()
			cancelled <- Cancelled(ctx)
			return StoppedOutcome(ctx, -1)
		}}}
	})
	h.start()
	for n := range 2 {
		h.deliver(t, w.delivery(w.order(n, sessionSteps, nil)))
		<-started
	}
	if h.cancel(t, w.cancellation(0)); !<-cancelled {
		t.Error("a cancel was reported as a hangup")
	}
	if h.Depart(t.Context()); <-cancelled {
		t.Error("leaving the fleet was reported as a cancel")
	}
}

func pidIn(t *testing.T, file string) (pid int) {
	t.Helper()
	until(t, file, func() bool {
		b, _ := os.ReadFile(file)
		pid, _ = strconv.Atoi(strings.TrimSpace(string(b)))
		return pid > 0
	})
	return pid
}

func TestInterruptedStepSparesEarlierDaemons(t *testing.T) {
	for _, name := range []string{"agent stopped", "keeper killed"} {
		t.Run(name, func(t *testing.T) {
			groups, keeper := process.OpenCgroups(), name == "keeper killed"
			if keeper && !groups.Outlive() {
				t.Skip(groups)
			}
			w, dir := newWorld(time.Now()), t.TempDir()
			h := w.newHost(t, dir, func(c *Config) { c.Cgroups, c.Outlive = groups, keeper })
			h.start()
			h.deliver(t, w.delivery(w.order(1, steps(
				in{"workingDirectory": dir, "runCommand": "sleep 60 >/dev/null 2>&1 & echo $! >daemon"},
				in{"workingDirectory": dir, "runCommand": "echo $$ >step; exec sleep 60"},
			), nil)))
			daemon, step := pidIn(t, dir+"/daemon"), pidIn(t, dir+"/step")
			if keeper {
				_ = syscall.Kill(h.spawned(t, 1)[1].PID, syscall.SIGKILL)
				h.reports(t, 1)
			}
			h.halt(t)
			gone(t, []int{step})
			if !alive(daemon) {
				t.Fatal("the first step's daemon was killed")
			}
			_ = syscall.Kill(daemon, syscall.SIGKILL)
		})
	}
}

func TestStepWithSecretOutlivesTheAgent(t *testing.T) {
	groups := process.OpenCgroups()
	if !groups.Outlive() {
		t.Skip(groups)
	}
	w, dir := newWorld(time.Now()), t.TempDir()
	config := func(c *Config) { c.Cgroups, c.Outlive = groups, true }
	h := w.newHost(t, dir, func(c *Config) {
		config(c)
		c.Secret = func(context.Context, string, uint32) (string, error) { return "hunter2", nil }
	})
	h.start()
	doc := `{"schemaVersion":"2.2","parameters":{"p":{"type":"String","interpolationType":"ENV_VAR"}},"mainSteps":[{"action":"aws:runShellScript","name":"s",
		"inputs":{"timeoutSeconds":"30","runCommand":["cd ` + dir + `; echo $$ >>pid; until [ -f go ]; do sleep 0.01; done; echo $SSM_p"]}}]}`
	h.deliver(t, w.delivery(w.order(1, doc, map[string][]string{"p": {document.SecretMark("/db", 1)}})))
	pidIn(t, dir+"/pid")
	h.halt(t)
	wantNoFileWith(t, dir, "hunter2")
	h = w.newHost(t, dir, config) // cannot read secrets
	h.start()
	write(t, dir+"/go")
	if results, details := h.reports(t, 1); results[0].State != fleet.Success || string(details[0].Steps[0].Stdout.Inline) != "***\n" {
		t.Errorf("result %+v, details %+v", results[0].Result, details[0])
	}
}
