package sim

// This file has the fake process that every command starts, and the record of where it ran. That
// record is independent of what hosts and voters report, so tests compare the two.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"fleet/node/command/receiver"
	"fleet/node/fleet"
	"fleet/node/lib/lifecycle"
	"fleet/node/system/process"
)

// RunTime is how long a fake process takes, unless SetRunTime changes it.
const RunTime = 2 * time.Second

// A Target is one host of one command.
type Target struct {
	Command fleet.CommandID
	Host    string
}

// processLog has the settings of the fake processes, and what they did.
type processLog struct {
	runTime time.Duration
	failing map[string]bool // by host

	starts    map[Target]int
	lastStart map[Target]time.Time
	running   map[fleet.CommandID]int // on all hosts together
	peak      map[fleet.CommandID]int // the highest value of running
}

func newProcessLog() processLog {
	return processLog{
		runTime:   RunTime,
		failing:   map[string]bool{},
		starts:    map[Target]int{},
		lastStart: map[Target]time.Time{},
		running:   map[fleet.CommandID]int{},
		peak:      map[fleet.CommandID]int{},
	}
}

// FakeProcess records its start on a host, sleeps, and prints "hello from HOST".
func (f *Fleet) FakeProcess(ctx context.Context, name string, spec process.Spec) (process.Exit, error) {
	if spec.Spawned != nil {
		if err := spec.Spawned(process.Identity{PID: 1, Start: 1, Boot: "bubble"}); err != nil {
			return process.Exit{}, err
		}
	}

	command := receiver.CommandOf(spec.Env)
	runTime, exit, err := f.recordStart(Target{command, name})
	if err != nil {
		return process.Exit{}, err
	}
	defer f.recordExit(command)

	select {
	case <-time.After(runTime):
		fmt.Fprintf(spec.Stdout, "hello from %s\n", name)
		return exit, nil
	case <-ctx.Done():
		return process.Exit{Code: 137, Signal: 9, Cancelled: true}, nil
	}
}

// recordStart counts a process, and returns how long it takes and how it ends. It fails for the
// leftover goroutines of a killed host.
func (f *Fleet) recordStart(target Target) (runTime time.Duration, exit process.Exit, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.kills.dead[target.Host] {
		return 0, process.Exit{}, lifecycle.ErrStopped
	}

	log := &f.processes
	log.starts[target]++
	log.lastStart[target] = time.Now()
	log.running[target.Command]++
	log.peak[target.Command] = max(log.peak[target.Command], log.running[target.Command])

	if log.failing[target.Host] {
		exit.Code = 1
	}
	return log.runTime, exit, nil
}

func (f *Fleet) recordExit(command fleet.CommandID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.processes.running[command]--
}

// SetRunTime sets how long the processes take that start from now on. Zero restores RunTime.
func (f *Fleet) SetRunTime(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.processes.runTime = cmp.Or(d, RunTime)
}

// FailProcessesOn makes the processes that a host starts from now on exit with 1.
func (f *Fleet) FailProcessesOn(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.processes.failing[name] = true
}

// TimesRun returns how many processes a host started for a command.
func (f *Fleet) TimesRun(id fleet.CommandID, name string) int {
	_, times := f.LastRun(id, name)
	return times
}

// LastRun returns the virtual time at which a host last started a command, and TimesRun.
func (f *Fleet) LastRun(id fleet.CommandID, name string) (started time.Time, times int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	target := Target{id, name}
	return f.processes.lastStart[target], f.processes.starts[target]
}

// TotalRuns returns how many processes all hosts started for a command.
func (f *Fleet) TotalRuns(id fleet.CommandID) (total int) {
	for name := range f.Hosts {
		total += f.TimesRun(id, name)
	}
	return total
}

// AllRuns returns TimesRun of every target that started a process.
func (f *Fleet) AllRuns() map[Target]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.processes.starts)
}

// PeakConcurrency returns the most processes of a command that ran at the same time.
func (f *Fleet) PeakConcurrency(id fleet.CommandID) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.processes.peak[id]
}
