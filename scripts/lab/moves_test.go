//go:build lab && linux

package lab_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestHostsMove changes the addresses of running hosts. No address is configured, and manual
// action is needed only if all of them move.
func TestHostsMove(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 11, Families: lab.IPv4Only})
	l.Found(3)
	h := l.Hosts()
	first := h[0]
	for _, tc := range []struct {
		name string
		move []*lab.Host
		off  []*lab.Host // hosts whose agent is stopped during the move
	}{
		{"an ordinary host", h[10:], nil},
		{"one voter", h[1:2], nil},
		{"two of three voters", h[:2], nil},
		{"all voters", h[:3], nil},
		{"all voters and hosts, two of them off", h, h[9:]},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l.In(t)
			for _, x := range tc.off {
				x.Kill()
			}
			for _, x := range tc.move {
				x.Move()
			}
			began := time.Now()
			typed := "nothing"
			if len(tc.move) == len(h) {
				args := []string{"join", "--rejoin"}
				for _, x := range h[1:] {
					args = append(args, x.Address()+":7790")
				}
				typed = "fleet " + strings.Join(args, " ")
				t.Log(first.Fleet(args...).OK().Stdout)
			}
			for _, x := range tc.off {
				x.StartAgent()
			}
			l.Wait("a command on every host", 3*time.Minute, func() bool {
				r := first.Fleet("run", "--all", "--", "hostname")
				return r.Code == 0 && strings.Count(r.Stdout, "\n  host") == len(h)
			})
			reached := time.Since(began)
			var list string
			l.Wait("the new addresses in the list", 2*time.Minute, func() bool {
				list = first.Fleet("node", "ls").Stdout
				for _, x := range h {
					if !strings.Contains(list, fmt.Sprintf(" %s:7790 ", x.Address())) {
						return false
					}
				}
				return true
			})
			t.Logf("typed: %s; run --all reached all after %.0f s, node ls was right after %.0f s\n%s",
				typed, reached.Seconds(), time.Since(began).Seconds(), list)
			if len(tc.move) < len(h) {
				l.Wait("fleet doctor to check only the new addresses", 2*time.Minute, func() bool {
					r := h[4].Fleet("doctor")
					if r.Code != 0 {
						t.Log(r.Stdout)
					}
					return r.Code == 0
				})
			}
		})
	}
}

// TestOddAddresses covers hosts that all share the same NAT address, and an IPv6-only host.
func TestOddAddresses(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 4})
	h := l.Hosts()
	for _, x := range h {
		x.Sh("ip addr add 10.0.2.15/24 dev eth0 && ip route replace default via 10.77.0.254 src 10.0.2.15").OK()
	}
	first, last := h[0], h[3]
	t.Log(first.Fleet("init", "--name", "acme", "--root-key", lab.RootKey, "--enroll-only").OK().
		Has(`10\.0\.2\.15:7790 .* this host has 10\.77\.0\.1:7790 too; .* --advertise 10\.77\.0\.1:7790`).Stdout)
	agent := first.StartAgent()
	first.WaitReady()
	first.Fleet("activation", "create", "--token-file", "/root/t").OK()
	first.CopyTo(h[1], "/root/t")
	t.Log(h[1].Fleet("join", "--token-file", "/root/t", "--enroll-only").Want(1).Has("10.0.2.15:7790 is this host's own address").Stderr)

	agent.Stop()
	first.Start("fleet", "agent", "--advertise", "10.77.0.1:7790")
	first.WaitReady()
	first.Fleet("activation", "create", "--limit", "3", "--address", "host1", "--token-file", lab.Token).OK()
	last.Sh("ip -4 addr flush dev eth0").OK()
	for _, x := range h[1:] {
		first.CopyTo(x, lab.Token)
		x.Fleet("join", "--token-file", lab.Token, "--enroll-only").OK()
		x.StartAgent()
		x.WaitReady()
		if x == h[2] {
			first.Fleet("quorum", "add", "--root-key", lab.RootKey, "--yes", "host2", "host3").OK()
		}
	}
	l.Wait("a command on every host", time.Minute, func() bool { return first.Fleet("run", "--all", "--", "true").Code == 0 })
	t.Log(first.Fleet("node", "ls").OK().Has(`host4 .* \[fd77::4\]:7790`).Stdout)
	t.Log(last.Fleet("status").Stdout)
}
