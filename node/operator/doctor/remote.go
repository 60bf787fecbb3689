package doctor

import (
	"cmp"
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
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/node/transport"
)

// remote checks connectivity to and from one remote host.
type remote struct {
	e      *examination // the state of this host, which the checks of all remote hosts share
	addr   string
	answer *enrollment.ProbeResult // nil if the host did not respond
	found  []Finding

	outOfDate bool // its certificate has expired, or is not valid yet
}

func (r *remote) add(check string, state State, text, remedy string) {
	r.found = append(r.found, Finding{Check: check, Host: r.addr, State: state, Text: text, Remedy: remedy})
}

// examine checks the host's name, TCP in both directions, and UDP. It adds the results to r.found.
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
		ips[i] = netip.MustParseAddrPort(a).Addr().String() // Resolve returns valid addresses
	}
	if net.ParseIP(host) == nil {
		r.add("names", OK, host+" resolves to "+strings.Join(ips, ", "), "")
	}

	// Without an agent, doctor listens on the fleet port itself, and must not probe its own listener.
	if r.e.listener != nil && port == strconv.Itoa(int(r.e.listenPort())) && isOwn(ips[0]) {
		r.add("address", Problem, "this address belongs to the local host, where no agent is running",
			"specify another host that is in the fleet")
		return
	}

	// The probe can ask the remote host to connect back, if the agent or doctor is listening here.
	callBack := r.e.Running || r.e.listener != nil
	answer, ip, err := r.probeAddresses(ctx, ips, port, callBack)
	if err != nil {
		r.reportUnreachable(err, port)
	} else {
		r.answer = answer
		r.reportProbe(answer)
	}
	if r.e.client {
		return // a client machine needs only outbound TCP
	}

	tcpOK := err == nil
	if tcpOK {
		r.reportCallBack(answer, callBack)
	}
	r.checkUDP(ctx, net.JoinHostPort(ip, port), tcpOK)
}

// probeAddresses probes the addresses of a name until one answers. It warns about the others, which
// delay every connection to that name. If none answers, it returns the last address and its error.
func (r *remote) probeAddresses(ctx context.Context, ips []string, port string, callBack bool) (answer *enrollment.ProbeResult, ip string, err error) {
	probe := enrollment.ProbeOptions{Now: r.e.Now, Dial: r.e.Dial}
	if callBack {
		probe.CallBack = r.e.listenPort()
	}

	var unresponsive []string
	for _, ip = range ips[:min(len(ips), maxAddresses)] {
		probe.Address = net.JoinHostPort(ip, port)
		if answer, err = enrollment.Probe(ctx, probe); err == nil {
			break
		}
		unresponsive = append(unresponsive, ip)
	}

	if err == nil && len(unresponsive) > 0 {
		r.add("names", Warning, strings.Join(unresponsive, ", ")+" did not respond, but "+ip+" did",
			"remove the unreachable address from DNS, or use the working address")
	}
	return answer, ip, err
}

// maxAddresses is the maximum number of addresses tried per name.
const maxAddresses = 4

// isOwn reports whether an IP address belongs to this host.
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

// reportUnreachable adds a finding that explains a failed TCP probe.
func (r *remote) reportUnreachable(err error, port string) {
	var timeout net.Error
	switch {
	case errno.Is(err, syscall.ECONNREFUSED):
		r.add("tcp", Problem, "the host is there, but nothing listens on port "+port,
			"start fleet there (systemctl status fleet), or check the port; "+
				"a firewall reject rule on either host can also cause this")
	case errors.Is(err, os.ErrPermission):
		r.add("tcp", Problem, "a firewall or policy on this host forbids the connection", "allow outbound TCP to port "+port+" on this host")
	case errno.Is(err, syscall.EHOSTUNREACH, syscall.ENETUNREACH):
		r.add("tcp", Problem, "no route to the host: "+reason(err),
			"check that the host is up, then check the address, and the routes and firewalls of both hosts")
	case errors.Is(err, transport.ErrHandshakeStalled):
		r.add("tcp", Problem, "port "+port+" is open, but the TLS handshake stalls: large packets are dropped on the way, or the server hangs",
			mtuRemedy+"; if the MTU is correct, restart fleet on that host")
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, context.DeadlineExceeded):
		r.add("tcp", Problem, "connection timed out: the host is down, or a firewall drops TCP to port "+port+", outbound on this host or inbound on that one",
			firewallAdvice(port))
	case fleet.KindOf(err) == fleet.Expired:
		r.add("tcp", OK, "port "+port+" is open", "")
		r.add("clock", Problem, reason(err), fleet.HintOf(err))
		r.outOfDate = true
	default:
		r.add("tcp", Problem, "port "+port+" is open, but the server is not a fleet agent: "+reason(err),
			"check the address; fleet hosts cannot connect through a proxy or load balancer that terminates TLS")
	}
}

const mtuRemedy = `check the MTU of the VPN or tunnel, or allow ICMP "fragmentation needed" messages`

func firewallAdvice(port string) string {
	return "on this host, allow outbound traffic to port " + port + "; on that host: " + firewallRule(port)
}

// reason returns the message of the fleet.Error in err's chain, or else err's text.
func reason(err error) string {
	var e *fleet.Error
	if errors.As(err, &e) && e.Message != "" {
		return e.Message
	}
	return err.Error()
}

func (r *remote) reportProbe(a *enrollment.ProbeResult) {
	if r.e.Fleet != "" && a.Fleet != r.e.Fleet {
		r.add("fleet", Problem, fmt.Sprintf("that host belongs to another fleet (%s, root fingerprint %s)", a.Fleet, a.Root.Fingerprint()),
			"check the address, or the token")
	} else {
		name := cmp.Or(r.e.names[a.Node], string(a.Node))
		took := a.Took.Round(time.Millisecond)
		r.add("tcp", OK, fmt.Sprintf("%s of fleet %s responded in %s (role: %s)", name, a.Fleet[:8], took, a.Role), "")
	}

	if a.Offset.Abs() > enrollment.ClockWarning {
		// Two clocks do not show which one is wrong, so blameClocks fills in the text once all hosts
		// have answered.
		r.add("clock", Problem, "", "")
	} else {
		r.add("clock", OK, fmt.Sprintf("the clocks differ by %s", a.Offset.Abs().Round(time.Millisecond)), "")
	}
}

// reportCallBack adds a finding on whether the remote host could connect back to this one.
// a.Observed is this host's address as seen from there, and a.CallBack is the error of the attempt.
func (r *remote) reportCallBack(a *enrollment.ProbeResult, tried bool) {
	own := strconv.Itoa(int(r.e.listenPort()))
	from, _, _ := net.SplitHostPort(a.Observed) // from is empty on error
	back := net.JoinHostPort(from, own)

	switch {
	case !tried:
		r.add("way back", Skipped, "not checked: port "+own+" on this host is in use or cannot be opened", "")
	case a.CallBack == nil:
		r.add("way back", OK, fmt.Sprintf("that host can connect back to this one at %s over TCP", back), "")
	case fleet.KindOf(a.CallBack) == fleet.Throttled:
		r.add("way back", Skipped, "not checked: that host is busy with other probes", "run this again in a moment")
	default:
		r.add("way back", Warning, fmt.Sprintf("that host cannot connect back to this one at %s over TCP: %s", back, reason(a.CallBack)),
			"on this host: "+firewallRule(own)+
				"; also check that host's outbound rules; if inbound connections are not allowed, fleet uses this host's outbound connections instead")
	}
}

// The arguments of transport.ProbeUDP.
const (
	smallPacket = 64
	largePacket = gossip.PacketSize

	directReply      = false // from the port that was probed
	unsolicitedReply = true  // from another port, so that a firewall does not recognize it as a reply
)

// checkUDP checks a UDP round trip, unsolicited inbound packets, and full-size packets.
func (r *remote) checkUDP(ctx context.Context, addr string, tcpOK bool) {
	to, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		r.add("udp", Skipped, err.Error(), "")
		return
	}
	_, port, _ := net.SplitHostPort(addr) // cannot fail: addr comes from JoinHostPort

	// Prefer the fleet port, because only there can inbound packets be tested.
	conn := r.e.packet
	if conn == nil {
		l, p, err := transport.Listen("[::]:0")
		if err != nil {
			r.add("udp", Skipped, err.Error(), "")
			return
		}
		defer l.Close() //nolint:errcheck // only the UDP socket is used
		defer p.Close() //nolint:errcheck // read and written only here
		conn = p
	} else {
		// A probe drops the replies to other probes, so they take turns on the shared socket.
		r.e.packetMu.Lock()
		defer r.e.packetMu.Unlock()
	}

	took, err := transport.ProbeUDP(ctx, conn, to, smallPacket, directReply)
	if err != nil {
		r.reportNoUDPReply(port, tcpOK)
		return
	}
	r.add("udp", OK, fmt.Sprintf("packets to port %s get a reply in %s", port, took.Round(100*time.Microsecond)), "")

	r.checkInboundUDP(ctx, to)

	if _, err := transport.ProbeUDP(ctx, conn, to, largePacket, directReply); err != nil {
		r.add("mtu", Warning, fmt.Sprintf("large packets (%d bytes) are dropped between these hosts, but small ones arrive", largePacket), mtuRemedy)
	} else {
		r.add("mtu", OK, fmt.Sprintf("packets of %d bytes arrive", largePacket), "")
	}
}

func (r *remote) reportNoUDPReply(port string, tcpOK bool) {
	switch {
	case r.outOfDate:
		r.add("udp", Skipped, "no reply, but a host may not gossip until its certificate is valid", "")
	case tcpOK:
		r.add("udp", Warning, "packets to port "+port+" get no reply: a firewall drops them, or that host is not a gossip member",
			firewallAdvice(port)+"; fleet node ls shows whether other hosts can reach it")
	default:
		r.add("udp", Problem, "packets to port "+port+" get no reply: a firewall drops them, or the agent is not running on that host",
			firewallAdvice(port))
	}
}

// checkInboundUDP checks whether unsolicited packets reach the fleet port of this host. That needs
// doctor's own socket on that port. If there is one, the caller must hold r.e.packetMu.
func (r *remote) checkInboundUDP(ctx context.Context, to net.Addr) {
	own := strconv.Itoa(int(r.e.listenPort()))
	if r.e.packet == nil {
		r.add("udp in", Skipped, "not checked: port "+own+" is in use; fleet status shows whether this host is a gossip member", "")
		return
	}

	if _, err := transport.ProbeUDP(ctx, r.e.packet, to, smallPacket, unsolicitedReply); err != nil {
		r.add("udp in", Warning, "unsolicited UDP packets do not reach this host on port "+own,
			"on this host: "+firewallRule(own)+"; otherwise other hosts take longer to detect that this host is online")
		return
	}
	r.add("udp in", OK, "unsolicited UDP packets reach this host on port "+own, "")
}
