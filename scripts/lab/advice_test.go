//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// A host drops large packets without an ICMP error, as a tunnel with a small MTU can.
func TestMTUBlackHole(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 2})
	l.Found(1)
	voter, web := l.Hosts()[0], l.Hosts()[1]
	web.Sh(`nft 'add table inet mtu; add chain inet mtu in { type filter hook input priority 0; };` +
		` add rule inet mtu in tcp dport 7790 meta length > 1200 drop'`).OK()

	voter.Fleet("doctor", web.Address()).Has("large packets are dropped").Has("check the MTU")
	voter.Fleet("quorum", "replace", voter.Name(), web.Name(), "--root-key", lab.RootKey, "--yes").Want(1).Has("check the MTU")
}

// Without an IPv4 default route, the first voter advertises IPv6. A host without IPv6 can still join.
func TestTokenOfDualStackVoter(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 3})
	first, web, dualStack := l.Hosts()[0], l.Hosts()[1], l.Hosts()[2]
	first.Sh("ip -4 route del default").OK()
	web.Sh("ip -6 addr flush dev eth0").OK()
	l.FoundOf([]*lab.Host{first}, 1)

	first.Fleet("quorum", "ls").OK().Has(`\[fd77::1\]:7790`)
	first.Fleet("activation", "create", "--token-file", "/root/t").OK()
	first.CopyTo(web, "/root/t")
	web.Fleet("join", "--token-file", "/root/t", "--enroll-only").OK()
	web.StartAgent()
	web.WaitReady()

	first.Fleet("activation", "create", "--token-file", "/root/t2").OK()
	first.CopyTo(dualStack, "/root/t2")
	dualStack.Fleet("join", "--token-file", "/root/t2", "--enroll-only").OK()
	agent := dualStack.StartAgent()
	dualStack.WaitReady()
	l.Wait("a command on every host", time.Minute, func() bool { return first.Fleet("run", "--all", "--", "true").Code == 0 })
	if log := agent.Log(); strings.Contains(log, "address changed") || strings.Contains(log, "not joining gossip") {
		t.Errorf("the dual-stack host did not keep the voter's address family:\n%s", log)
	}
}
