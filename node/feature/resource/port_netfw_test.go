//go:build linux

package resource

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/ports"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/netcheck"
)

// Values in the API of Windows Firewall.
const (
	fwInbound        = 1
	fwTCP            = 6
	fwInboundBlocked = 2
)

type fakeFirewall struct{ ports.FirewallPolicy }

func newFakeFirewall() *fakeFirewall { return &fakeFirewall{ports.FirewallPolicy{Profiles: 2}} }

// part returns a new Part for a host that has this firewall.
func (w *fakeFirewall) part(host Host) *Part { return newPart(host, system{firewall: w}) }

func (w *fakeFirewall) Read() (ports.FirewallPolicy, error) { return w.FirewallPolicy, nil }

// Add stores equivalent values in another notation.
func (w *fakeFirewall) Add(f guard.FirewallRule) error {
	f.Profiles, f.Remote = 0x7fffffff, strings.Replace(f.Remote, "10.0.0.0-10.255.255.255", "10.0.0.0/255.0.0.0", 1)
	w.Rules = append(w.Rules, f)
	return nil
}

func (w *fakeFirewall) Remove(name string) error {
	if i := slices.IndexFunc(w.Rules, func(f guard.FirewallRule) bool { return f.Name == name }); i >= 0 {
		w.Rules = slices.Delete(w.Rules, i, i+1)
	}
	return nil
}

func (w *fakeFirewall) String() string {
	var lines []string
	for _, f := range w.Rules {
		if f.Enabled {
			lines = append(lines, fmt.Sprintf("%s %s %s", f.Ports, []string{"block", "allow"}[f.Action], f.Remote))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "; ")
}

// netFWAction runs fleet:port for a rule such as "open 22/tcp from 10.0.0.0/8".
func netFWAction(p *Part, rule string) func(context.Context, *converge.Step) error {
	rule, source, _ := strings.Cut(rule, " from ")
	state, port, _ := strings.Cut(rule, " ")
	return func(ctx context.Context, s *converge.Step) error {
		s.Step = &document.Step{Action: document.ActionPort, Inputs: rigInputs{"state": state, "port": port, "source": source}}
		return p.ports.Ensure(ctx, s)
	}
}

func TestNetFWRules(t *testing.T) {
	const exception = "22 allow 10.0.0.0/255.0.0.0; 22 block 0.0.0.0-9.255.255.255,11.0.0.0-255.255.255.255,::-ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"
	synctest.Test(t, func(t *testing.T) {
		r, w := newRig(t), newFakeFirewall()
		p := w.part(r)
		for _, c := range [][2]string{
			{"closed 20-23/tcp", "20-23 block *"},
			{"open 22/tcp from 10.0.0.0/8", "20-21 block *; " + exception + "; 23 block *"},
			{"open 23/tcp", "20-21 block *; " + exception + "; 23 allow *"},
			{"closed 22/tcp from 10.0.0.0/8", "20-22 block *; 22 block 10.0.0.0/255.0.0.0; 23 allow *"},
		} {
			r.converges(netFWAction(p, c[0]), rigInputs{}, w.String)
			w.Rules[0].Enabled = false
			if r.converges(netFWAction(p, c[0]), rigInputs{}, w.String); w.String() != c[1] {
				t.Errorf("%s: got %s, want %s", c[0], w, c[1])
			}
		}
		w.Add(guard.FirewallRule{Name: "Kein Web", Enabled: true, Direction: fwInbound, Protocol: fwTCP, Ports: "80,440-450", Remote: "*"})
		r.refuses(netFWAction(p, "open 443/tcp"), nil, "Kein Web", w.String)
		r.converges(netFWAction(p, "open 443/udp"), rigInputs{}, w.String)
		r.refuses(netFWAction(p, "open 80/tcp"), nil, "Kein Web", w.String)
		w.ModifyState = 1
		r.refuses(netFWAction(p, "open 23/tcp"), nil, "Group Policy", w.String)
		w.ModifyState, w.Off = fwInboundBlocked, true
		r.refuses(netFWAction(p, "open 23/tcp"), nil, "block all", w.String)
		r.refuses(netFWAction(p, "closed 20/tcp"), nil, "is off", w.String)
	})
}

func TestNetFWRollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, w := newLinkedHost(t), newFakeFirewall()
		p := w.part(h)
		h.links = func(string, fleet.NodeID) netcheck.Set {
			return netcheck.Set{true, w.String() != "7790 block *", true, true}
		}
		s := &converge.Step{Task: &runcmd.Task{Stdout: io.Discard, Stderr: io.Discard}, Host: p.host}
		testcheck.NoError(t, netFWAction(p, "open 7790/tcp")(t.Context(), s))
		if err := netFWAction(p, "closed 7790/tcp")(t.Context(), s); !strings.Contains(fmt.Sprint(err), "rolled back") || w.String() != "7790 allow *" {
			t.Errorf("got %v with the rules %s", err, w)
		}
		const pending = `{"version":1,"pending":{"change":"","subject":"","undo":{"firewall":{"rules":null}}}}`
		testcheck.NoError(t, os.WriteFile(h.File(guardFile), []byte(pending), 0o600))
		if w.part(h).guard.Recover(t.Context()); w.String() != "" {
			t.Errorf("after a crash during the first change, the rules are %s", w)
		}
	})
}
