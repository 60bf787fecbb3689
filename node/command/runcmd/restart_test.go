package runcmd

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/process"
)

// After the reboot that it requested, a command waits for fleet time. A cancellation can arrive
// first, and must still produce a result. An agent restart must leave the command to resume.
func TestCancelBeforeResumingAfterReboot(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(time.Now())
		runs := 0
		askForReboot := pluginFunc(func(context.Context, *Task) Outcome {
			runs++
			return Outcome{State: fleet.Failed, Code: exitReboot}
		})
		startAgent := func(boot string, timeLost bool) *host {
			h := w.newHost(t, dir, func(cfg *Config) {
				cfg.Restart = true
				cfg.Plugins = Plugins{ActionShell: askForReboot}
				cfg.Boot = func() (string, error) { return boot, nil }
				cfg.Starter = func(context.Context, process.Spec) (process.Exit, error) { return process.Exit{}, nil }
			})
			h.clock.set(0, timeLost)
			h.start()
			synctest.Wait()
			return h
		}

		h := startAgent("first", false)
		h.deliver(t, w.delivery(w.shell(1, "exit 194")))
		synctest.Wait()
		h.halt(t)

		startAgent("second", true).halt(t)
		h = startAgent("second", true)
		if h.Open() != 1 {
			t.Fatal("the command is not waiting to resume")
		}

		h.cancel(t, w.cancellation(1))
		h.clock.set(0, false)
		results, _ := h.reports(t, 1)
		if results[0].State != fleet.Cancelled || runs != 1 {
			t.Errorf("state %s after %d runs, want Cancelled after 1", results[0].State, runs)
		}
	})
}

// After a reboot, the agent can start before the user directory is reachable.
func TestResumeWaitsForUserDirectory(t *testing.T) {
	for name, tc := range map[string]struct {
		outage time.Duration
		cancel bool
		want   fleet.InvocationState
	}{
		"short outage":    {outage: 2 * time.Minute, want: fleet.Success},
		"command expires": {outage: 2 * time.Hour, want: fleet.Interrupted},
		"canceled":        {outage: 2 * time.Hour, cancel: true, want: fleet.Cancelled},
	} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(time.Now())
			startAgent := func(boot string, outage time.Duration, step Outcome) *host {
				h := w.newHost(t, dir, func(cfg *Config) {
					cfg.Restart = true
					cfg.Plugins = Plugins{ActionShell: pluginFunc(func(context.Context, *Task) Outcome { return step })}
					cfg.Boot = func() (string, error) { return boot, nil }
					cfg.Starter = func(context.Context, process.Spec) (process.Exit, error) { return process.Exit{}, nil }
					cfg.Account = func(string) (process.Account, error) {
						if time.Since(w.begin) < outage {
							return process.Account{}, fleet.Errorf(fleet.Unavailable, "the directory is unreachable")
						}
						return process.Account{Own: true, Home: "/"}, nil
					}
				})
				h.start()
				synctest.Wait()
				return h
			}

			h := startAgent("first", 0, Outcome{State: fleet.Failed, Code: exitReboot})
			h.deliver(t, w.delivery(w.shell(1, "exit 194")))
			synctest.Wait()
			h.halt(t)

			// An agent that stops during the outage leaves the command to the next one.
			succeed := Outcome{State: fleet.Success}
			startAgent("second", tc.outage, succeed).halt(t)
			h = startAgent("second", tc.outage, succeed)
			if h.Open() != 1 {
				t.Fatalf("%s: the command is not waiting to resume", name)
			}

			if tc.cancel {
				h.cancel(t, w.cancellation(1))
			} else {
				time.Sleep(time.Hour)
			}
			results, _ := h.reports(t, 1)
			if results[0].State != tc.want {
				t.Errorf("%s: state %s, want %s", name, results[0].State, tc.want)
			}
		})
	}
}
