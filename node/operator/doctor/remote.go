package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet/gossip"
	"fleet/node/api/client"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/transport"
)

// remote examines the way to one other host and back.
type remote struct {
	e      *examination
	addr   string
	answer *enrol.ProbeResult // nil if there was none
	found  []Finding
}

func (r *remote) add(check string, state State, text, remedy string) {
	r.found = append(r.found, Finding{Check: check, Host: r.addr, State: state, Text: text, Remedy: remedy})
}

func (r *remote) examine(ctx context.Context) {
	host, port, err := net.SplitHostPort(r.addr)
	if err != nil {
		r.add("address", Problem, fmt.Sprintf("%q is not HOST:PORT", r.addr), "")
		return
	}
	addresses, err := client.Resolve(ctx, r.addr)
	if err != nil {
		r.add("names", Problem, fmt.Sprintf("%s has no address: %v", host, err), "check the name, or use the IP address")
		return
	}
	ips := make([]string, len(addresses))
	for i, a := range addresses {
		ips[i] = netip.MustParseAddrPort(a).Addr().String() // Resolve made it
	}
	if net.ParseIP(host) == nil {
		r.add("names", OK, host+" is "+strings.Join(ips, ", "), "")
	}
	if r.e.held != nil && port == strconv.Itoa(int(r.e.listenPort())) && isOwn(ips[0]) {
		r.add("address", Problem, "this is this host itself, and no agent runs here", "name another host that is enrolled")
		return
	}
	tries := r.e.Running || r.e.held != nil
	answer, ip, err := r.ask(ctx, ips, port, tries)
	if err != nil {
		r.unreachable(err, port)
	} else {
		r.answer = answer
		r.answered(answer, port, tries)
	}
	r.udp(ctx, net.JoinHostPort(ip, port), err == nil)
}

// ask probes the addresses of a name until one answers. It warns about the others, which
// delay every connection to that name.
func (r *remote) ask(ctx context.Context, ips []string, port string, tries bool) (answer *enrol.ProbeResult, ip string, err error) {
	probe := enrol.ProbeOptions{Now: r.e.Now, Dial: r.e.Dial}
	if tries {
		probe.CallBack = r.e.listenPort()
	}
	var silent []string
	for _, ip = range ips[:min(len(ips), maxAddresses)] {
		probe.Address = net.JoinHostPort(ip, port)
		if answer, err = enrol.Probe(ctx, probe); err == nil {
			break
		}
		silent = append(silent, ip)
	}
	if err == nil && len(silent) > 0 {
		r.add("names", Warning, strings.Join(silent, ", ")+" of this name did not answer, "+ip+" did",
			"take the address that does not answer out of the name, or use the other one")
	}
	return answer, ip, err
}

// maxAddresses of one name are tried.
const maxAddresses = 4

// isOwn reports whether an IP address is one of this host.
func isOwn(ip string) bool {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	want := net.ParseIP(ip)
	for _, a := range own {
		if n, ok := a.(*net.IPNet); ok && n.IP.Equal(want) {
			return true
		}
	}
	return want.IsLoopback()
}

// unreachable says why nobody of a fleet answered on TCP.
func (r *remote) unreachable(err error, port string) {
	var timeout net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		r.add("tcp", Problem, "the host is there, but nothing listens on port "+port,
			"start fleet there (systemctl status fleet), or check the port; a firewall that rejects, on that host or on this one, looks the same")
	case errors.Is(err, os.ErrPermission):
		r.add("tcp", Problem, "a firewall or policy on this host forbids the connection", "allow outbound TCP to port "+port+" on this host")
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		r.add("tcp", Problem, "there is no way to it from here: "+reason(err), "check that the host is up, and the address, the routes and the firewalls of both hosts")
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, context.DeadlineExceeded):
		r.add("tcp", Problem, "no answer: the host is down, or a firewall drops TCP to port "+port+", outbound on this host or inbound on that one",
			bothFirewalls(port))
	case fleet.KindOf(err) == fleet.Expired:
		r.add("tcp", OK, "port "+port+" is open", "")
		r.add("clock", Problem, reason(err), fleet.ClockRemedy)
	default:
		r.add("tcp", Problem, "port "+port+" is open, but it is not a host of a fleet: "+reason(err),
			"check the address; a proxy or load balancer that ends TLS cannot stand between hosts of a fleet")
	}
}

func bothFirewalls(port string) string {
	return "on this host, allow outbound traffic to port " + port + "; on that host: " + firewallRule(port)
}

// reason is the innermost text of an error of ours.
func reason(err error) string {
	var e *fleet.Error
	if errors.As(err, &e) && e.Message != "" {
		return e.Message
	}
	return err.Error()
}

func (r *remote) answered(a *enrol.ProbeResult, port string, tried bool) {
	if r.e.Fleet != "" && a.Fleet != r.e.Fleet {
		r.add("fleet", Problem, fmt.Sprintf("it is a host of another fleet (%s, root fingerprint %s)", a.Fleet, a.Root.Fingerprint()),
			"check the address, or the token")
	} else {
		r.add("tcp", OK, fmt.Sprintf("%s of fleet %s answers in %s, as %s", a.Node, a.Fleet[:8], a.Took.Round(time.Millisecond), a.Role), "")
	}
	if a.Offset.Abs() > enrol.ClockWarning {
		r.add("clock", Problem, "", "") // blameClocks explains it
	} else {
		r.add("clock", OK, fmt.Sprintf("%s from that host's", a.Offset.Abs().Round(time.Millisecond)), "")
	}
	own := strconv.Itoa(int(r.e.listenPort()))
	from, _, _ := net.SplitHostPort(a.Observed) // "" is shown as it is
	switch {
	case !tried:
		r.add("way back", Skipped, "not tried: port "+own+" of this host is taken or may not be opened", "")
	case a.CallBack == nil:
		r.add("way back", OK, fmt.Sprintf("that host reaches this one at %s, TCP", net.JoinHostPort(from, own)), "")
	case fleet.KindOf(a.CallBack) == fleet.Throttled:
		r.add("way back", Skipped, "that host did not try (it tries few at once)", "run this again in a moment")
	default:
		r.add("way back", Warning, fmt.Sprintf("that host does not reach this one at %s, TCP: %s", net.JoinHostPort(from, own), reason(a.CallBack)),
			"on this host: "+firewallRule(own)+"; also check that host's outbound rules; if nothing may come in here, fleet uses the connections that this host opens")
	}
}

// udp tries packets to a host and back, unasked ones, and large ones.
func (r *remote) udp(ctx context.Context, addr string, answers bool) {
	to, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		r.add("udp", Skipped, err.Error(), "")
		return
	}
	_, port, _ := net.SplitHostPort(addr) // it was joined above
	own := strconv.Itoa(int(r.e.listenPort()))
	conn := r.e.packet
	if conn == nil {
		l, p, err := transport.Listen("[::]:0")
		if err != nil {
			r.add("udp", Skipped, err.Error(), "")
			return
		}
		defer l.Close() //nolint:errcheck // opened for its packets
		defer p.Close() //nolint:errcheck // read and written only here
		conn = p
	} else {
		r.e.packetMu.Lock()
		defer r.e.packetMu.Unlock()
	}
	const small, large = 64, gossip.PacketSize
	took, err := transport.ProbeUDP(ctx, conn, to, small, false)
	if err != nil {
		if answers {
			r.add("udp", Warning, "packets to port "+port+" are not answered: a firewall drops them, or that host is not in the ring",
				bothFirewalls(port)+"; fleet node ls shows whether others reach it")
		} else {
			r.add("udp", Problem, "packets to port "+port+" are not answered: a firewall drops them, or no agent reads them there",
				bothFirewalls(port))
		}
		return
	}
	r.add("udp", OK, fmt.Sprintf("packets to port %s are answered in %s", port, took.Round(100*time.Microsecond)), "")
	if r.e.packet != nil {
		if _, err := transport.ProbeUDP(ctx, conn, to, small, true); err != nil {
			r.add("udp in", Warning, "packets that this host did not ask for do not arrive at its port "+own,
				"on this host: "+firewallRule(own)+"; without them the others learn late that this host is there")
		} else {
			r.add("udp in", OK, "packets that this host did not ask for arrive at its port "+own, "")
		}
	} else {
		r.add("udp in", Skipped, "not tried: port "+own+" is in use; fleet status shows whether the ring sees this host", "")
	}
	if _, err := transport.ProbeUDP(ctx, conn, to, large, false); err != nil {
		r.add("mtu", Warning, fmt.Sprintf("packets of %d bytes do not come through, small ones do", large),
			"raise the MTU of the way (VPN, tunnel), or let ICMP \"fragmentation needed\" pass")
	} else {
		r.add("mtu", OK, fmt.Sprintf("packets of %d bytes come through", large), "")
	}
}
