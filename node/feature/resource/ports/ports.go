// Package ports implements the action fleet:port, which opens or closes a port in firewalld, ufw,
// nftables or Windows Firewall.
//
// A wrong rule can cut the host off from the fleet. So every change is made under the guard (package
// guard), which tests connectivity afterward and rolls the change back if that test fails.
//
// The action runs in passes: one makes the change, and the next finds the rule in place. On Linux,
// that pass then evaluates the kernel's rules, and fails if a rule that the action does not control
// defeats its own.
package ports

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
)

// errInactive is returned by a backend whose firewall is absent or off. It has changed nothing.
var errInactive = errors.New("not active")

// Action is fleet:port on one host.
type Action struct {
	Guard   *guard.Guard
	Windows WindowsFirewall // nil on other systems

	firewalld firewalldCache // only the guard's holder may use it
}

// Ensure makes one pass of fleet:port.
func (a *Action) Ensure(ctx context.Context, s *converge.Step) error {
	if err := s.CheckInputs(); err != nil {
		return err
	}
	port, portErr := s.Text("port")
	source, sourceErr := s.Text("source")
	protocol, protocolErr := s.Choice("protocol", "")
	state, stateErr := s.Choice("state", "open")
	backend, backendErr := s.Choice("backend", "auto")
	if err := errors.Join(portErr, sourceErr, protocolErr, stateErr, backendErr); err != nil {
		return err
	}

	r, err := parsePortRule(port, protocol, source, state == "open")
	if err != nil {
		return err
	}
	s.Subject = "port " + r.match()

	release, err := a.Guard.Hold(ctx, s)
	if err != nil {
		return err
	}
	defer release()

	if a.Windows != nil && backend != "auto" {
		return fmt.Errorf("input backend: %s is not available on Windows; use auto", backend)
	}
	used, err := a.ensureRule(ctx, s, r, backend)
	if err != nil {
		return err
	}

	// The effect is checked in a pass that finds the rule in place.
	if len(s.Differences) == 0 && a.Windows == nil {
		if err := checkEffect(ctx, s, r, used); err != nil {
			return err
		}
	}
	return a.recordAndReplace(ctx, s, r, used)
}

// The names of the backends. They are stored in ownersFile.
const (
	backendFirewalld = "firewalld"
	backendUFW       = "ufw"
	backendNftables  = "nftables"
	backendWindows   = "Windows Firewall"
)

// A firewall is a backend.
type firewall struct {
	name  string
	apply func(context.Context, *converge.Step, edit) error
}

// backends returns those of this system, in the order in which "auto" tries them.
func (a *Action) backends() []firewall {
	if a.Windows != nil {
		return []firewall{{backendWindows, a.editWindowsFirewall}}
	}
	return []firewall{{backendFirewalld, a.editFirewalld}, {backendUFW, a.editUFW}, {backendNftables, a.editNftables}}
}

// ensureRule uses the named backend, or for "auto", the first one that is active. It returns its name.
func (a *Action) ensureRule(ctx context.Context, s *converge.Step, r portRule, backend string) (used string, _ error) {
	for _, b := range a.backends() {
		if backend != "auto" && backend != b.name {
			continue
		}
		if err := b.apply(ctx, s, edit{rule: r}); !errors.Is(err, errInactive) {
			return b.name, err
		}
	}

	if backend == "auto" || backend == backendNftables {
		return "", errors.New("no firewall is available: firewalld and ufw are not in use, and nft is not installed")
	}
	return "", fmt.Errorf("%s is not active, and fleet does not enable a firewall", backend)
}

// changePort runs commands under the guard. prepare, if not nil, runs first.
func (a *Action) changePort(
	ctx context.Context, s *converge.Step, e edit, backend string, u guard.Undo, prepare func() error, commands [][]string,
) error {
	r := e.rule
	c := guard.Change{ID: backend + " " + r.String(), Undo: u}
	what, closes := "close", true
	switch {
	case e.remove:
		what, closes = fmt.Sprintf("remove the earlier rule %q", r), r.open
		c.ID = "remove " + c.ID
	case r.open:
		what, closes = "open", false
	}

	// Closing fleet's own port to everyone is the likeliest way to lose the host. With MustVerify,
	// the guard rejects the change if it cannot test connectivity.
	ownPort := int(ownAddress(s).Port())
	includesOwnPort := r.first <= ownPort && ownPort <= r.last
	anySource := r.source.Bits() <= 0 // no source, or a /0 prefix
	c.MustVerify = closes && anySource && includesOwnPort

	apply := func() error { return runFirewallCommands(ctx, s, prepare, commands) }
	return s.Change(what+" in "+backend, func() error { return a.Guard.Protect(ctx, s, c, apply) })
}

// runFirewallCommands calls prepare, if it is not nil, and then runs the commands until one fails.
func runFirewallCommands(ctx context.Context, s *converge.Step, prepare func() error, commands [][]string) error {
	if prepare != nil {
		if err := prepare(); err != nil {
			return err
		}
	}

	// Commands that change the host normally run under a keeper process, so that a restarted agent
	// can resume them. These use s.Read, which has no keeper, because a restarted agent rolls the
	// change back instead.
	for _, args := range commands {
		if _, err := s.Read(ctx, args[0], args[1:]...); err != nil {
			return err
		}
	}
	return nil
}

// ownAddress is the address of fleet's port; it is zero outside a fleet.
func ownAddress(s *converge.Step) netip.AddrPort {
	addr, _ := netip.ParseAddrPort(s.Host.Address()) // zero if it is not known yet
	return addr
}

// checkEffect fails if rules outside the backend's control defeat r.
func checkEffect(ctx context.Context, s *converge.Step, r portRule, backend string) (err error) {
	rules := &ruleset{rules: map[nftName][]nftObject{}}
	if s.Host.LookPath("nft") == "" {
		fmt.Fprintf(s.Stderr, "%s: nftables rules were not examined, because nft is not installed\n", s.Subject)
	} else if rules, err = readRuleset(ctx, s); err != nil {
		return err
	}
	if err := rules.readLegacy(ctx, s); err != nil {
		return err
	}

	// If the rules of firewalld or ufw could not be listed, the one that closes the port is missing
	// too, and the port would wrongly appear open.
	if !r.open && backend != backendNftables && !rules.has(backend) {
		return nil
	}

	rules.trustUFW = backend == backendUFW // its user rules have already been checked in its own files
	targets, err := localTargets(r, ownAddress(s).Addr())
	if err != nil {
		return err
	}
	if err := rules.check(r, targets); err != nil {
		return fmt.Errorf("%s: %w", s.Subject, err)
	}
	return nil
}

// readConfigValue returns the value of NAME=value in a configuration file, or "".
func readConfigValue(path, name string) string {
	b, _ := os.ReadFile(path) // an unreadable file has no settings
	value := ""
	for line := range strings.Lines(string(b)) {
		if k, v, _ := strings.Cut(line, "="); strings.TrimSpace(k) == name {
			value = strings.Trim(v, " \t\r\n\"'")
		}
	}
	return value
}
