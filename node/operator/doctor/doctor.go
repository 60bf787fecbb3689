// Package doctor finds out why a host does not do what it should: it looks at
// this host (name, port, data directory, clock, firewall) and, for each address
// of another, whether name, TCP, UDP in both directions, packet size and clock
// are in order.
//
// A finding says what was looked at, what was seen and what to type. The doctor
// changes nothing and needs no agent, no credential and no data directory: it
// is there for the host that could not join. What it can find out only from the
// other side (can this host be reached?) it asks of the host at the address,
// which answers strangers for that purpose (see node/cluster/enrol and node/transport,
// where the limits are).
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
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/node/system/config"
	"fleet/node/system/disk"
	"fleet/node/transport"
)

// State is how a check ended.
type State string

// States.
const (
	OK      State = "ok"
	Warning State = "warning" // it works, but not as it should
	Problem State = "problem" // it keeps fleet from working
	Skipped State = "skipped" // could not be looked at; the text says why
)

// Finding is one thing that was looked at.
type Finding struct {
	Check  string `json:"Check"`            // short: "port", "udp"
	Host   string `json:"Host,omitempty"`   // address of the other host; empty: this one
	State  State  `json:"State"`            //
	Text   string `json:"Text"`             // what was seen
	Remedy string `json:"Remedy,omitempty"` // what to do, when there is something to do
}

// Options says what to look at.
type Options struct {
	Config    *config.Config
	Addresses []string // "host:port" of other hosts
	Name      string   // this host's name, as it would enrol; "" when the system's does not serve

	// Running says that this host's agent answered on its socket: then the port
	// is its own. Containment is how it said that it holds its commands.
	Running     bool
	Containment string

	// Fleet is the fleet that the others should belong to; empty: any, but one.
	Fleet fleet.ID

	// Gone says why this host is of its fleet no more; empty while it is.
	Gone string

	Getenv func(string) string
	Now    func() time.Time
	Dial   transport.DialFunc // nil: the system's

	// Binaries are warnings about the installed binaries.
	Binaries []fleet.Warning

	denied      bool // this user cannot ask the agent
	identity    []fleet.Warning
	names       map[fleet.NodeID]string
	onFleetTime bool // this host's clock agrees with the voters'
}

// ReadHost completes the options from the data directory and the running agent.
// Without addresses, it takes those of the last known voters.
func (o *Options) ReadHost(ctx context.Context) {
	if dir, info, err := enrol.OpenDir(o.Config.DataDir); enrol.IsCopy(err) {
		o.identity = []fleet.Warning{warning.IdleClone.With(err, strings.ReplaceAll(fleet.HintOf(err), "\n", "; "))}
	} else if errors.Is(err, os.ErrPermission) {
		o.denied = true
	} else if err == nil {
		o.Fleet, o.Name = info.Fleet, info.NodeName
		if gone, err := dir.Gone(); err == nil && gone != nil {
			o.Gone = gone.Message
		}
		if peers, err := dir.Peers(); err == nil && len(o.Addresses) == 0 {
			o.Addresses = latestAddresses(peers, info.Node)
		}
	}
	agent := client.OpenLocal(o.Config.Socket)
	s, err := agent.Status(ctx)
	if err != nil {
		o.denied = o.denied || fleet.KindOf(err) == fleet.Denied
		return
	}
	o.Running, o.Containment, o.identity = true, s.Containment, IdentityWarnings(s)
	o.onFleetTime = s.FleetTime > 0 && o.Now != nil && time.Unix(0, s.FleetTime.Nanos()).Sub(o.Now()).Abs() <= enrol.ClockWarning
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
func latestAddresses(peers []enrol.Peer, self fleet.NodeID) (addresses []string) {
	seen := map[fleet.NodeID]bool{self: true}
	for _, p := range peers {
		if (p.Node == "" || !seen[p.Node]) && !slices.Contains(addresses, p.Address) {
			addresses = append(addresses, p.Address)
		}
		seen[p.Node] = true
	}
	return addresses
}

// probeTime bounds what is asked of one other host.
const probeTime = 25 * time.Second

// Examine looks at everything and gives what it found, this host first, then
// the others in the order of their addresses.
func Examine(ctx context.Context, o Options) []Finding {
	if o.Now == nil {
		o.Now = time.Now
	}
	e := &examination{Options: o}
	defer e.close()
	e.name()
	if e.Gone != "" {
		e.add("fleet", Problem, e.Gone+": this host runs nothing any more",
			"fleet join --token-file FILE makes it a new node, with a new activation")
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
	e.dataDir()
	e.port()
	e.system()
	peers := make([]*remote, len(o.Addresses))
	var wg sync.WaitGroup
	for i, addr := range o.Addresses {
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
	return e.found
}

// examination is one run.
type examination struct {
	Options
	found []Finding

	// held is the port, opened so that others can try it; nil while the agent or
	// another program has it.
	held     net.Listener
	packet   net.PacketConn
	packetMu sync.Mutex // one at a time asks over packet
}

func (e *examination) add(check string, state State, text, remedy string) {
	e.found = append(e.found, Finding{Check: check, State: state, Text: text, Remedy: remedy})
}

func (e *examination) close() {
	if e.held != nil {
		// Opened to be tried, and nothing waits in them.
		_ = e.held.Close()
		_ = e.packet.Close()
	}
}

func (e *examination) name() {
	if e.Name == "" {
		e.add("name", Problem, "the host name of this system does not serve as a node's name",
			"give one: --node-name NAME, FLEET_NAME, or name: in "+config.DefaultFile)
		return
	}
	e.add("name", OK, e.Name, "")
}

// dataDir looks at the place of keys, journal and replicated state. What is too
// little room is the agent's to say (node/system/disk).
func (e *examination) dataDir() {
	dir := e.Config.DataDir
	if e.denied {
		e.add("data", Problem, "this user cannot read "+dir+", so some checks are skipped", "run it as an administrator: sudo fleet doctor")
		return
	}
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		e.add("data", Problem, dir+" is not a directory", "name another: --data-dir DIR")
		return
	}
	at := existing(dir)
	state, text, remedy := mounted(at)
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
	if state != OK {
		e.add("data", state, text, remedy)
		return
	}
	e.add("data", OK, fmt.Sprintf("%s, %d MiB free", dir, account.State().Free>>20), "")
}

// existing is the nearest directory above a path that exists.
func existing(path string) string {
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

// listenPort is the number of the port.
func (e *examination) listenPort() uint16 {
	_, port, err := net.SplitHostPort(e.Config.Listen)
	if err != nil {
		return 0 // config has checked it
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return 0
	}
	return uint16(n)
}

// port finds out who has the port, and takes it for the time of the examination
// if nobody does.
func (e *examination) port() {
	port := e.listenPort()
	if e.Running {
		e.add("port", OK, fmt.Sprintf("%d is this host's agent's", port), "")
		return
	}
	l, p, err := transport.Listen(e.Config.Listen)
	switch {
	case err == nil:
		e.held, e.packet = l, p
		go accept(l)
		e.add("port", OK, fmt.Sprintf("%d is free, TCP and UDP", port), "")
	case fleet.KindOf(err) == fleet.Conflict && e.denied:
		e.add("port", Skipped, fmt.Sprintf("%d is in use, probably by this host's agent", port), "")
	case fleet.KindOf(err) == fleet.Conflict:
		owner := portOwner(port)
		if owner == "" {
			owner = "a process that this user cannot see (sudo fleet doctor names it)"
		}
		e.add("port", Problem, fmt.Sprintf("%d is taken by %s", port, owner),
			"stop it, or give fleet another port: --listen :PORT, and the same in the firewall")
	case errors.Is(err, os.ErrPermission):
		e.add("port", Problem, fmt.Sprintf("%d cannot be opened by this user", port), "use sudo")
	default:
		e.add("port", Problem, fmt.Sprintf("%d cannot be opened: %v", port, err), "check --listen, or listen in "+config.DefaultFile)
	}
}

// accept lets others connect and says nothing. It ends with the listener.
func accept(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		_ = conn.Close() // that it was opened is the answer
	}
}

// system looks at what the operating system may forbid.
func (e *examination) system() {
	e.clock()
	e.proxy()
	e.commands()
	e.found = append(e.found, platformFindings(e.Options)...)
}

// commands says how the commands of this host are held, as its agent found out.
func (e *examination) commands() {
	switch {
	case !e.Running && e.denied:
		e.add("commands", Skipped, "this user cannot ask the agent", "")
	case !e.Running:
		e.add("commands", Skipped, "how commands are held (control groups) is found out by the agent, which does not run", "")
	case strings.HasPrefix(e.Containment, "process group only"):
		e.add("commands", Warning, "held by a "+e.Containment, "without control groups what a command starts can escape its end; see docs/commands.md")
	default:
		e.add("commands", OK, "held by "+e.Containment, "")
	}
}

// proxy: fleet speaks to its hosts directly, which people behind a proxy do not
// expect.
func (e *examination) proxy() {
	for _, name := range []string{"HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"} {
		if e.Getenv != nil && e.Getenv(name) != "" {
			e.add("proxy", OK, name+" is set; only downloads in documents use a proxy: hosts are dialled directly", "")
			return
		}
	}
	e.add("proxy", OK, "none is set", "")
}
