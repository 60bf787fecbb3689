package doctor

// This file checks the host that doctor runs on: its name, data directory, port and system settings.
// Each check reports its findings with add, whose last argument is the remedy, or "" if there is none.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/system/config"
	"fleet/node/system/disk"
	"fleet/node/transport"
)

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
func (e *examination) checkSystem(ctx context.Context) {
	e.checkClock()
	e.checkProxy()
	e.checkContainment()
	e.checkPolicies(ctx)
}

// checkContainment reports how the agent contains command processes.
func (e *examination) checkContainment() {
	switch {
	case !e.Running && e.denied:
		e.add("commands", Skipped, "this user has no permission to query the agent", "")
	case !e.Running:
		e.add("commands", Skipped, "cannot check process containment (control groups) because the agent is not running", "")
	case strings.HasPrefix(e.Containment, "process group only"):
		e.add("commands", Warning, "contained by a "+e.Containment,
			"without control groups, child processes can keep running after a command is stopped; see docs/reference/document.md")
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
