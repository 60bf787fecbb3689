package resource

// The action fleet:port: its inputs and the choice of a firewall.

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"strings"
)

// errInactive is returned by a backend whose firewall is absent or off. It has changed nothing.
var errInactive = errors.New("not active")

func ensurePort(ctx context.Context, s *step) error {
	if err := s.checkInputs(); err != nil {
		return err
	}
	port, portErr := s.text("port")
	source, sourceErr := s.text("source")
	protocol, protocolErr := s.choice("protocol", "")
	state, stateErr := s.choice("state", "open")
	backend, backendErr := s.choice("backend", "auto")
	if err := errors.Join(portErr, sourceErr, protocolErr, stateErr, backendErr); err != nil {
		return err
	}

	r, err := parsePortRule(port, protocol, source, state == "open")
	if err != nil {
		return err
	}
	s.subject = "port " + r.match()

	release, err := s.guard.hold(ctx, s)
	if err != nil {
		return err
	}
	defer release()

	if runtime.GOOS == "windows" {
		if backend != "auto" {
			return fmt.Errorf("input backend: %s is not available on Windows; use auto", backend)
		}
		return ensureWindowsFirewall(ctx, s, r)
	}
	return ensureLinuxFirewall(ctx, s, r, backend)
}

// ensureLinuxFirewall uses the named backend, or for "auto", the first one that is active.
func ensureLinuxFirewall(ctx context.Context, s *step, r portRule, backend string) error {
	backends := []struct {
		name   string
		ensure func(context.Context, *step, portRule) error
	}{
		{"firewalld", ensureFirewalld},
		{"ufw", ensureUFW},
		{"nftables", ensureNftables},
	}
	for _, b := range backends {
		if backend != "auto" && backend != b.name {
			continue
		}
		switch err := b.ensure(ctx, s, r); {
		case errors.Is(err, errInactive):
		case err != nil || len(s.differences) > 0:
			return err
		default:
			return checkEffect(ctx, s, r, b.name)
		}
	}

	if backend == "auto" || backend == "nftables" {
		return errors.New("no firewall is available: firewalld and ufw are not in use, and nft is not installed")
	}
	return fmt.Errorf("%s is not active, and fleet does not enable a firewall", backend)
}

// changePort runs commands under the guard. prepare, if not nil, runs first.
func changePort(ctx context.Context, s *step, r portRule, backend string, u undo, prepare func() error, commands [][]string) error {
	own := int(ownAddress(s).Port())
	includesOwnPort := r.first <= own && own <= r.last
	closesToAll := !r.open && r.source.Bits() <= 0
	c := guarded{
		ID:         backend + " " + r.String(),
		Undo:       u,
		MustVerify: closesToAll && includesOwnPort,
	}

	verb := "close"
	if r.open {
		verb = "open"
	}
	return s.change(verb+" in "+backend, func() error {
		return s.guard.protect(ctx, s, c, func() error {
			if prepare != nil {
				if err := prepare(); err != nil {
					return err
				}
			}
			// These commands run without a keeper process: a restarted agent rolls the change back instead
			// of resuming it.
			for _, args := range commands {
				if _, err := s.read(ctx, args[0], args[1:]...); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// ownAddress is the address of fleet's port; it is zero outside a fleet.
func ownAddress(s *step) netip.AddrPort {
	m, ok := s.guard.host.(Member)
	if !ok {
		return netip.AddrPort{}
	}
	addr, _ := netip.ParseAddrPort(m.Address()) // zero if it is not known yet
	return addr
}

// checkEffect fails if rules outside the backend's control defeat r.
func checkEffect(ctx context.Context, s *step, r portRule, backend string) (err error) {
	rules := &ruleset{rules: map[nftName][]nftObject{}}
	if lookPath("nft") == "" {
		fmt.Fprintf(s.Stderr, "%s: nftables rules were not examined, because nft is not installed\n", s.subject)
	} else if rules, err = readRuleset(ctx, s); err != nil {
		return err
	}
	if err := rules.readLegacy(ctx, s); err != nil {
		return err
	}
	if !r.open && backend != "nftables" && !rules.has(backend) { // the rule that closes the port may not be listed
		return nil
	}

	rules.trustUFW = backend == "ufw"
	targets, err := localTargets(r, ownAddress(s).Addr())
	if err != nil {
		return err
	}
	if err := rules.check(r, targets); err != nil {
		return fmt.Errorf("%s: %w", s.subject, err)
	}
	return nil
}

// setting returns the value of NAME=value in a configuration file, or "".
func setting(path, name string) string {
	b, _ := os.ReadFile(path) // an unreadable file has no settings
	value := ""
	for line := range strings.Lines(string(b)) {
		if k, v, _ := strings.Cut(line, "="); strings.TrimSpace(k) == name {
			value = strings.Trim(v, " \t\r\n\"'")
		}
	}
	return value
}
