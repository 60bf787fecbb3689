// Package doctor diagnoses host and network problems. It checks this host (name, port, data
// directory, clock, firewall) and, for each remote address, DNS, TCP and UDP in both
// directions, MTU and clock skew.
//
// Each finding names the check, its result and a remedy. The checks change nothing and need no
// agent, credential or data directory, so they work on a host that failed to join. To test
// inbound connectivity, doctor asks the remote host to connect back. Hosts accept such probes
// without authentication; see node/cluster/enrollment and node/transport for the limits.
package doctor

import (
	"context"
	"net"
	"sync"
	"time"

	"fleet/node/fleet"
)

// State is the outcome of a check.
type State string

// States.
const (
	OK      State = "ok"
	Warning State = "warning" // fleet works, but is degraded
	Problem State = "problem" // prevents fleet from working
	Skipped State = "skipped" // not checked; Text gives the reason
)

// Finding is the result of one check.
type Finding struct {
	Check  string `json:"Check"`            // short name, such as "port" or "udp"
	Host   string `json:"Host,omitempty"`   // address of the remote host; empty for this host
	State  State  `json:"State"`            //
	Text   string `json:"Text"`             // the observed result
	Remedy string `json:"Remedy,omitempty"` // suggested fix, if any
}

// probeTime is the timeout for all checks of one remote host.
const probeTime = 25 * time.Second

// Examine runs all checks. It returns the findings for this host, then those for each of
// o.Addresses in order.
func Examine(ctx context.Context, o Options) []Finding {
	if o.Now == nil {
		o.Now = time.Now
	}
	e := &examination{Options: o}
	defer e.close()

	e.checkName()
	if e.Gone != "" {
		e.add("fleet", Problem, e.Gone+": this host no longer runs commands",
			"to join as a new node, create an activation and run: fleet join --token-file FILE")
	}
	for _, w := range e.identity {
		state := Warning
		if w.Code == fleet.WarnCloned {
			state = Problem
		}
		e.add("identity", state, w.Message, w.Remedy)
	}
	for _, w := range e.Binaries {
		e.add("binary", Warning, w.Message, w.Remedy)
	}

	e.checkDataDir()
	e.checkDataFiles(ctx)
	e.checkPort()
	e.checkSystem(ctx)
	e.checkRemotes(ctx) // after port, which opens the listener that remote hosts connect back to
	return e.found
}

// checkRemotes checks all of Addresses at once.
func (e *examination) checkRemotes(ctx context.Context) {
	peers := make([]*remote, len(e.Addresses))
	var wg sync.WaitGroup
	for i, addr := range e.Addresses {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, probeTime)
			defer cancel()
			r := &remote{e: e, addr: addr}
			r.examine(ctx)
			peers[i] = r
		})
	}
	wg.Wait()

	e.blameClocks(peers)
	for _, p := range peers {
		e.found = append(e.found, p.found...)
	}
}

// examination holds the state of one call to Examine.
type examination struct {
	Options
	found  []Finding
	client bool // this machine only makes outbound TCP connections

	// listener holds the fleet port open so that remote hosts can connect back. It is nil if the
	// agent or another process is using the port.
	listener net.Listener
	packet   net.PacketConn
	packetMu sync.Mutex // serializes probes on packet
}

func (e *examination) add(check string, state State, text, remedy string) {
	e.found = append(e.found, Finding{Check: check, State: state, Text: text, Remedy: remedy})
}

func (e *examination) close() {
	if e.listener != nil {
		// These sockets were only used for probes, so close errors do not matter.
		_ = e.listener.Close()
		_ = e.packet.Close()
	}
}
