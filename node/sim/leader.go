package sim

// This file finds the leader, and makes it unavailable.

import (
	"time"
)

// Leader returns a host that believes that it leads, or "".
func (f *Fleet) Leader() string {
	for name, n := range f.Nodes {
		if n.Leads() {
			return name
		}
	}
	return ""
}

// AwaitLeader waits until a host leads, and returns its name.
func (f *Fleet) AwaitLeader() (leader string) {
	f.T.Helper()
	f.Await(time.Minute, "a host leads", func() bool {
		leader = f.Leader()
		return leader != ""
	})
	return leader
}

// AwaitLeaderOtherThan waits until a host other than former leads, and returns its name.
func (f *Fleet) AwaitLeaderOtherThan(former string) (leader string) {
	f.T.Helper()
	f.Await(time.Minute, "a host other than "+former+" leads", func() bool {
		leader = f.Leader()
		return leader != "" && leader != former
	})
	return leader
}

// A LeaderFault is one way to make the leader unavailable.
type LeaderFault struct {
	Name    string
	Disturb func(f *Fleet, leader string) (heal func())
}

// LeaderFaults returns the faults that a feature on the leader must survive.
func LeaderFaults() []LeaderFault {
	return []LeaderFault{
		{Name: "crash", Disturb: crashLeader},
		{Name: "isolated", Disturb: isolateLeader},
		{Name: "cannot be heard", Disturb: muteLeader},
	}
}

func crashLeader(f *Fleet, leader string) (heal func()) {
	f.Crash(leader)
	return func() { f.Start(leader) }
}

func isolateLeader(f *Fleet, leader string) (heal func()) {
	f.Net.Isolate(f.Hosts[leader])
	return f.Net.HealAll
}

// muteLeader drops what the leader sends to other hosts, but not what it receives.
func muteLeader(f *Fleet, leader string) (heal func()) {
	for name, host := range f.Hosts {
		if name != leader {
			f.Net.CutOneWay(f.Hosts[leader], host)
		}
	}
	return f.Net.HealAll
}
