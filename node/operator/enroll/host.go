package enroll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/protocol/bootstrap"
	"fleet/node/system/openssh"
)

const (
	// scriptTimeout allows for "fleet join", which retries a busy fleet for two minutes and then
	// waits for its agent.
	scriptTimeout = 5 * time.Minute

	installedBinary = "/usr/bin/fleet"

	// withLock precedes the fleet commands on a host. A command of an interrupted run continues to
	// its end, and the next run must wait for that.
	withLock = "flock --close " + lockFile + " "
	lockFile = "/run/fleet-enroll.lock"

	usageExitCode = 64
)

// A host is a target, and what the run has learned about it.
type host struct {
	Target
	shell  *openssh.Shell
	system system
	binary string // the path on the host of the fleet binary that runs the steps
	facts  bootstrap.Facts
	record bootstrap.Record

	member    fleet.NodeView // if wasMember
	labels    labelPlan
	relabeled bool // a member's labels were changed

	routes  []bootstrap.Route // to the addresses of the last routeCheck
	removal removalState      // only for Unenroll

	nodeName     string // the name that it has or will get in the fleet
	wasMember    bool   // before this run, both the host and the fleet had it as a member
	isFirstVoter bool   // this run created the fleet on it
	checked      bool
	tested       bool
}

func (h *host) failed() bool   { return h.Err != nil }
func (h *host) enrolled() bool { return h.facts.Fleet != "" }
func (h *host) isNew() bool    { return !h.wasMember }

// defaultNodeName prefers the name that the operator uses to the system's host name.
func (h *host) defaultNodeName() string {
	if h.facts.ConfiguredName != "" {
		return h.facts.ConfiguredName
	}

	if isAddress(h.Name) || fleet.CheckNodeName(h.Name) != nil {
		return h.facts.Hostname
	}
	return h.Name
}

// noteOtherName warns about a new host that does not get the name that the operator uses for it.
func (h *host) noteOtherName() {
	if h.wasMember || h.nodeName == h.Name || h.facts.ConfiguredName != "" || isAddress(h.Name) {
		return
	}
	h.warn("it joins as "+h.nodeName+", because a name in the fleet has only letters, digits, dots and hyphens",
		"to choose another name afterward, run: fleet node rename "+h.nodeName+" NAME")
}

func isAddress(name string) bool {
	_, err := netip.ParseAddr(name)
	return err == nil
}

func withTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
}

func (h *host) logIn(ctx context.Context) (err error) {
	ctx, cancel := withTimeout(ctx, scriptTimeout)
	defer cancel()

	h.shell, err = h.SSH.OpenRootShell(ctx, h.SudoPassword)
	return h.withAdvice(err)
}

// run runs a script as root.
func (h *host) run(ctx context.Context, script string) (string, error) {
	ctx, cancel := withTimeout(ctx, scriptTimeout)
	defer cancel()
	return h.shell.Run(ctx, script)
}

// runFleet runs the fleet binary.
func (h *host) runFleet(ctx context.Context, args, stdin string) (string, error) {
	return h.run(ctx, withInput(stdin, withLock+openssh.Quote(h.binary)+" "+args))
}

// withInput returns a script that gives a command its stdin. That can be a secret: printf is built
// into the shell, so it becomes neither a process's argument nor a file.
func withInput(stdin, command string) string {
	return "printf %s " + openssh.Quote(stdin) + " | " + command
}

// call runs a step of package bootstrap. The request and the response can be nil.
func (h *host) call(ctx context.Context, step string, request, response any) error {
	input, err := json.Marshal(request)
	if err != nil {
		return err
	}

	output, err := h.runFleet(ctx, bootstrap.Command+" "+step, string(input))
	if exit, ok := errors.AsType[*openssh.ExitError](err); ok && exit.Code == usageExitCode {
		return fleet.Errorf(fleet.Invalid, "the binary for %s does not support fleet enroll", h.system.platform).
			WithHint("use --binary with the same release as this client")
	}
	if err != nil {
		return err
	}

	if response == nil {
		return nil
	}
	if err := json.Unmarshal([]byte(lastLine(output)), response); err != nil {
		return fmt.Errorf("read the response to %s: %w", step, err)
	}
	return nil
}

// lastLine returns the result of a command without earlier warnings, such as those about the locale.
func lastLine(output string) string {
	return output[strings.LastIndexByte(output, '\n')+1:]
}

func (h *host) readFacts(ctx context.Context) error {
	return h.call(ctx, bootstrap.StepInspect, nil, &h.facts)
}

// startAgent installs and starts the service of an enrolled host.
func startAgent(ctx context.Context, h *host) error {
	// Do not upgrade a member as a side effect.
	binary := h.binary
	if h.wasMember && h.system.installedDigest != "" {
		binary = installedBinary
	}

	if _, err := h.run(ctx, withLock+openssh.Quote(binary)+" agent --service >/dev/null"); err != nil {
		return err
	}
	return h.readFacts(ctx)
}
