package policy

// Sessions that can only forward connections to named destinations.

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// TunnelsParameter lists the only destinations of a session. The session document does not declare
// it, so hosts and voters below feature level 6 reject the session instead of opening a shell.
const TunnelsParameter = fleet.TunnelsMarker

// tunnelPattern matches NAME:PORT or [IPv6]:PORT in lower case, or the absolute path of a Unix socket.
var tunnelPattern = pattern(`^(([a-z0-9_][a-z0-9_.-]{0,252}|\[[0-9a-f:.]{2,45}\]):[1-9][0-9]{0,4}|/[^\x00-\x20\x7f*?,]{1,107})$`)

func checkTunnels(r *fleet.AccessRule) error {
	if err := checkList("Tunnels", r.Tunnels, tunnelPattern, "HOST:PORT or the path of a socket, without wildcards"); err != nil {
		return err
	}

	// The pattern accepts any port of five digits.
	for _, to := range r.Tunnels {
		if strings.HasPrefix(to, "/") {
			continue
		}
		_, port, _ := net.SplitHostPort(to)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return fmt.Errorf("invalid port in %q", to)
		}
	}

	other := func(word string) bool { return word != StartSession && !strings.HasPrefix(word, StartSession+":") }
	if len(r.Tunnels) > 0 && slices.ContainsFunc(r.Operations, other) {
		return errors.New("a rule with Tunnels can have only the operation StartSession")
	}
	return nil
}

// CanonicalTunnel returns a destination as rules store it. Host names are compared as text.
func CanonicalTunnel(to string) string {
	if strings.HasPrefix(to, "/") {
		return to
	}
	return strings.ToLower(to)
}

// coversTunnels reports whether a session with these destinations is allowed. None means a shell.
func (p *permission) coversTunnels(want []string) bool {
	return withinValues(want, p.tunnels)
}

// decideTunnels lets a different rule allow each destination.
func (p *Permissions) decideTunnels(r Request) (d Decision) {
	for _, to := range r.Tunnels {
		one := r
		one.Tunnels = []string{to}
		d = p.Decide(one)
		if !d.Allowed {
			break
		}
	}
	return d
}

// Tunnels returns the destinations that rules with Tunnels allow for a session request, sorted.
func (p *Permissions) Tunnels(r Request) (all []string) {
	for i := range p.list {
		one := &p.list[i]
		if len(one.tunnels) == 0 {
			continue
		}

		// Ask for the rule's own destinations, so that only its other limits decide.
		r.Tunnels = one.tunnels
		if _, problem := one.check(&r); problem.text == "" {
			all = append(all, one.tunnels...)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
