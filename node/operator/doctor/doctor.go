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
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/node/system/config"
	"fleet/node/system/disk"
	"fleet/node/transport"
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

// Options configures the checks.
type Options struct {
	Config    *config.Config
	Addresses []string // "host:port" of other hosts
	Name      string   // the name this host would enroll with; "" if the hostname is not a valid node name

	// Running is set if the local agent responded on its socket, in which case the agent owns the
	// port. Containment is the agent's description of how it contains command processes.
	Running     bool
	Containment string

	// Fleet is the fleet that the remote hosts must belong to. If empty, any fleet is accepted.
	Fleet fleet.ID

	// Gone is the reason this host no longer belongs to its fleet, or empty if it still does.
	Gone string

	Getenv func(string) string
	Now    func() time.Time
	Dial   transport.DialFunc // nil selects the default dialer

	// Binaries are warnings about the installed binaries.
	Binaries []fleet.Warning

	denied      bool // this user cannot access the agent or the data directory
	identity    []fleet.Warning
	names       map[fleet.NodeID]string
	onFleetTime bool // this host's clock agrees with the voters'

	repairs      []enrollment.Damage // what RepairFiles found
	refusedStore *fleet.Warning      // why the running agent does not vote, or nil
}

// ReadHost completes the options from the data directory and the running agent.
// Without addresses, it takes those of the last known voters.
func (o *Options) ReadHost(ctx context.Context) {
	o.readDataDir()
	o.readAgent(ctx)
}

func (o *Options) readDataDir() {
	dir, info, err := enrollment.OpenDir(o.Config.DataDir)
	switch {
	case enrollment.IsCopy(err):
		o.identity = []fleet.Warning{warning.IdleClone.With(err, strings.ReplaceAll(fleet.HintOf(err), "\n", "; "))}
	case errors.Is(err, os.ErrPermission):
		o.denied = true
	case err == nil:
		o.Fleet = info.Fleet
		o.Name = info.NodeName
		if gone, err := dir.Gone(); err == nil && gone != nil {
			o.Gone = gone.Message
		}
		if peers, err := dir.Peers(); err == nil && len(o.Addresses) == 0 {
			o.Addresses = latestAddresses(peers, info.Node)
		}
	}
}

func (o *Options) readAgent(ctx context.Context) {
	agent := client.OpenLocal(o.Config.Socket)
	s, err := agent.Status(ctx)
	if err != nil {
		o.denied = o.denied || fleet.KindOf(err) == fleet.Denied
		return
	}

	o.Running = true
	o.Containment = s.Containment
	o.identity = IdentityWarnings(s)
	for _, w := range s.Warnings {
		if w.Code == fleet.WarnQuorumStore {
			o.refusedStore = &w
		}
	}

	o.onFleetTime = false
	if s.FleetTime > 0 && o.Now != nil {
		offset := time.Unix(0, s.FleetTime.Nanos()).Sub(o.Now())
		o.onFleetTime = offset.Abs() <= enrollment.ClockWarning
	}

	if list, err := agent.Nodes(ctx); err == nil {
		o.names = map[fleet.NodeID]string{}
		for _, n := range list.Nodes {
			o.names[n.InstanceId] = n.Name
		}
	}
}

// IdentityWarnings returns an agent's warnings that it may be a clone.
func IdentityWarnings(s *fleet.LocalStatus) []fleet.Warning {
	return slices.DeleteFunc(slices.Clone(s.Warnings), func(w fleet.Warning) bool {
		return w.Code != fleet.WarnCloned && w.Code != fleet.WarnMachineChanged
	})
}

// latestAddresses returns the first saved address of each other host. The later ones are
// fallbacks, such as its address before a move.
func latestAddresses(peers []enrollment.Peer, self fleet.NodeID) (addresses []string) {
	seen := map[fleet.NodeID]bool{self: true}
	for _, p := range peers {
		firstOfHost := p.Node == "" || !seen[p.Node]
		if firstOfHost && !slices.Contains(addresses, p.Address) {
			addresses = append(addresses, p.Address)
		}
		seen[p.Node] = true
	}
	return addresses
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
	e.checkSystem()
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

func (e *examination) checkName() {
	if e.Name == "" {
		e.add("name", Problem, "this system's hostname is not a valid node name",
			"set a name with --node-name NAME, FLEET_NAME, or name: in "+config.DefaultFile)
		return
	}
	e.add("name", OK, e.Name, "")
}

// checkDataDir checks the data directory, using the agent's free space thresholds (node/system/disk).
func (e *examination) checkDataDir() {
	dir := e.Config.DataDir
	if e.denied {
		e.add("data", Problem, "this user cannot read "+dir+", so some checks are skipped", "run it as an administrator: sudo fleet doctor")
		return
	}
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		e.add("data", Problem, dir+" is not a directory", "choose another directory with --data-dir DIR")
		return
	}

	at := nearestExistingDir(dir)
	state, text, remedy := checkMount(at)
	if state == Problem {
		e.add("data", state, text, remedy)
		return
	}

	account := disk.New(at, 0, e.Now)
	if err := account.Check(); err != nil {
		e.add("data", Problem, err.Error(), fleet.HintOf(err))
		return
	}
	if warnings := account.Warnings(); len(warnings) > 0 {
		e.add("data", Warning, warnings[0].Message, warnings[0].Remedy)
		return
	}

	// There is only one finding, so a warning about the mount yields to one about free space.
	if state != OK {
		e.add("data", state, text, remedy)
		return
	}
	e.add("data", OK, fmt.Sprintf("%s, %d MiB free", dir, account.State().Free>>20), "")
}

// nearestExistingDir returns path if it is a directory, or else its closest existing ancestor.
func nearestExistingDir(path string) string {
	for {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			return path
		}
		up := filepath.Dir(path)
		if up == path {
			return path
		}
		path = up
	}
}

// listenPort returns the configured port number.
func (e *examination) listenPort() uint16 {
	_, port, err := net.SplitHostPort(e.Config.Listen)
	if err != nil {
		return 0 // unreachable: config validates Listen
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return 0
	}
	return uint16(n)
}

// checkPort checks which process is using the port. If the port is free, it listens on it until the
// checks finish.
func (e *examination) checkPort() {
	port := e.listenPort()
	if e.Running {
		e.add("port", OK, fmt.Sprintf("%d is in use by this host's agent", port), "")
		return
	}

	l, p, err := transport.Listen(e.Config.Listen)
	switch {
	case err == nil:
		e.listener, e.packet = l, p
		go accept(l)
		e.add("port", OK, fmt.Sprintf("%d is free for TCP and UDP", port), "")
	case fleet.KindOf(err) == fleet.Conflict && e.denied:
		e.add("port", Skipped, fmt.Sprintf("%d is in use, probably by this host's agent", port), "")
	case fleet.KindOf(err) == fleet.Conflict:
		owner := portOwner(port)
		if owner == "" {
			owner = "a process that this user cannot see (run sudo fleet doctor to identify it)"
		}
		e.add("port", Problem, fmt.Sprintf("%d is in use by %s", port, owner),
			"stop that process, or choose another port with --listen :PORT and open it in the firewall")
	case errors.Is(err, os.ErrPermission):
		e.add("port", Problem, fmt.Sprintf("%d cannot be opened by this user", port), "use sudo")
	default:
		e.add("port", Problem, fmt.Sprintf("%d cannot be opened: %v", port, err), "check --listen, or listen in "+config.DefaultFile)
	}
}

// accept accepts and immediately closes connections until l is closed.
func accept(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		_ = conn.Close() // the probe only needs to connect
	}
}

// checkSystem checks operating system settings that can affect fleet.
func (e *examination) checkSystem() {
	e.checkClock()
	e.checkProxy()
	e.checkContainment()
	e.found = append(e.found, platformFindings(e.Options)...)
}

// checkContainment reports how the agent contains command processes.
func (e *examination) checkContainment() {
	switch {
	case !e.Running && e.denied:
		e.add("commands", Skipped, "this user has no permission to query the agent", "")
	case !e.Running:
		// Released scripts match "does not run".
		e.add("commands", Skipped, "cannot check process containment (control groups) while the agent does not run", "")
	case strings.HasPrefix(e.Containment, "process group only"):
		e.add("commands", Warning, "contained by a "+e.Containment,
			"without control groups, child processes can keep running after a command is stopped; see docs/reference/documents.md")
	default:
		e.add("commands", OK, "contained by "+e.Containment, "")
	}
}

// checkProxy reports proxy variables, because users may not expect connections between hosts to
// bypass the proxy.
func (e *examination) checkProxy() {
	for _, name := range []string{"HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"} {
		if e.Getenv != nil && e.Getenv(name) != "" {
			e.add("proxy", OK, name+" is set; only downloads in documents use the proxy, and connections between hosts are direct", "")
			return
		}
	}
	e.add("proxy", OK, "no proxy is set", "")
}
