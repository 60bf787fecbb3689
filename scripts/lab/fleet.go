//go:build linux

package lab

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
)

// Paths where Lab.Found stores the root key (on the first host) and the join token (on all hosts).
const (
	RootKey = "/media/acme.key"
	Token   = "/root/token"
)

// Found creates a fleet of all hosts and waits until each has reached the quorum. The first 1,
// 3 or 5 hosts are voters. The first host holds the root key and the only operator's
// credential. TestFailuresPage covers the interactive setup.
func (l *Lab) Found(voters int) {
	l.t.Helper()
	l.FoundOf(l.hosts, voters)
}

// FoundOf is Found for some of the hosts.
func (l *Lab) FoundOf(hosts []*Host, voters int) {
	l.t.Helper()
	first := hosts[0]
	first.Fleet("init", "--name", "acme", "--root-key", RootKey, "--enroll-only").OK()
	first.StartAgent()
	first.WaitReady()
	if len(hosts) == 1 {
		return
	}

	first.Fleet("activation", "create", "--limit", fmt.Sprint(len(hosts)-1), "--token-file", Token).OK()
	l.each(func(h *Host) {
		if h != first && slices.Contains(hosts, h) {
			first.CopyTo(h, Token)
			h.Fleet("join", "--token-file", Token, "--enroll-only").OK()
			h.StartAgent()
			h.WaitReady()
		}
	})

	if voters > 1 {
		args := []string{"quorum", "add", "--root-key", RootKey, "--yes"}
		for _, h := range hosts[1:voters] {
			args = append(args, h.name)
		}
		first.Fleet(args...).OK()
	}
}

// CollectInventory waits until every host has collected its inventory. The command gives
// hosts 15 seconds, which is not always enough while other labs are starting.
func (h *Host) CollectInventory() {
	h.lab.t.Helper()
	var r Result
	poll(5*time.Minute, func() bool {
		r = h.Fleet("inventory", "collect")
		return !strings.Contains(r.Stdout, "no response within")
	})
	r.OK()
}

// StartAgent runs "fleet agent" on an enrolled host.
func (h *Host) StartAgent() *Proc {
	h.lab.t.Helper()
	return h.Start("fleet", "agent")
}

// Status returns the agent's local status, without using an operator credential.
func (h *Host) Status() (*fleet.LocalStatus, error) {
	h.lab.t.Helper()
	// Without a credential the CLI skips the quorum, which may be unreachable.
	r := h.RunIn(Input{Env: []string{"HOME=/nonexistent"}}, "fleet", "status", "-o", "json")
	var s struct{ Host *fleet.LocalStatus }
	if err := json.Unmarshal([]byte(r.Stdout), &s); err != nil || s.Host == nil {
		return nil, fmt.Errorf("%s: fleet status: exit code %d: %s%s", h.name, r.Code, r.Stdout, r.Stderr)
	}
	return s.Host, nil
}

// WaitReady waits until the host has reached the quorum.
func (h *Host) WaitReady() {
	h.lab.t.Helper()
	h.lab.waitFor(h.name+" to hear from the quorum", func() bool {
		s, err := h.Status()
		return err == nil && s.QuorumReachable
	})
}

// Leader returns the leader according to the given host, or nil.
func (l *Lab) Leader(via *Host) *Host {
	l.t.Helper()
	r := via.Fleet("quorum", "ls", "-o", "json", "--timeout", "5s")
	if r.Code != 0 {
		return nil
	}

	var answer fleet.DescribeQuorumResult
	l.check(json.Unmarshal([]byte(r.Stdout), &answer))
	for _, m := range answer.Members {
		i := slices.IndexFunc(l.hosts, func(h *Host) bool { return h.name == m.Name })
		if m.Leader && i >= 0 {
			return l.hosts[i]
		}
	}
	return nil
}

// WaitLeader waits for a leader other than previous, and returns it.
func (l *Lab) WaitLeader(via *Host, previous *Host, limit time.Duration) *Host {
	l.t.Helper()
	var leader *Host
	l.Wait("a leader", limit, func() bool {
		leader = l.Leader(via)
		return leader != nil && leader != previous
	})
	return leader
}
