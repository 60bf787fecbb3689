package credentials

// This file is the first step of a login: it finds a fleet and verifies its identity. A fleet's ID is
// a hash of its root key, so a known ("pinned") ID is enough to check the key that a server presents.

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/system/openssh"
	"fleet/node/transport"
)

// Target is a verified fleet and the addresses of its voters.
type Target struct {
	Fleet     fleet.ID
	Name      string
	Addresses []string

	TrustFloor identity.TrustFloor // of an earlier credential for the fleet, if any
}

// targetOf returns the fleet of a credential.
func targetOf(cred identity.Credential) *Target {
	return &Target{Fleet: cred.Fleet, Name: cred.Name, Addresses: cred.Addresses, TrustFloor: cred.TrustFloor}
}

// Find identifies the fleet that host, or else the local agent, belongs to, and checks that
// the context name is unused. pinned is the expected fleet ID, if known. If neither that ID
// nor the agent identifies the fleet, Find calls confirm to have the root key accepted.
func (l Login) Find(ctx context.Context, local *client.Local, host string, pinned fleet.ID,
	confirm func(address string, seen transport.Seen) error) (*Target, error) {
	t, idSource, err := l.locate(ctx, local, host, pinned)
	if err != nil {
		return nil, err
	}

	seen, address, err := l.probeFleetIdentity(ctx, t.Addresses)
	if err != nil {
		return nil, err
	}
	id := fleet.IDOf(seen.Root)
	if !pinAllows(t.Fleet, id) {
		return nil, fleet.Errorf(fleet.Unauthenticated, "%s belongs to the fleet with root key %s, but expected %s (from %s)",
			address, seen.Root.Fingerprint(), fingerprintOf(t.Fleet), idSource).
			WithHint("the host is in another fleet, or the connection is being intercepted; nothing was sent")
	}
	if t.Fleet == "" {
		if err := confirm(address, seen); err != nil {
			return nil, err
		}
		t.Fleet = id
	}

	t.Name = cmp.Or(seen.Name, "fleet-"+string(id)[:8])
	return t, l.checkFree(t.Name, t.Fleet, nil)
}

// locate returns the addresses to contact, and the fleet to expect there if that is known. idSource
// describes where the fleet ID comes from.
func (l Login) locate(ctx context.Context, local *client.Local, host string, pinned fleet.ID) (_ *Target, idSource string, _ error) {
	// The local agent can supply the fleet ID and resolve host names.
	status, statusErr := local.Status(ctx)
	if statusErr == nil {
		if t := targetFromAgent(ctx, local, status, host, pinned); t != nil {
			return t, "this host's agent", nil
		}
	}

	if host == "" {
		return nil, "", l.noFleetError(statusErr)
	}
	addresses, err := resolveHost(ctx, host)
	if err != nil {
		return nil, "", err
	}
	return &Target{Fleet: pinned, Addresses: addresses}, cmp.Or(l.RootKey, "--fleet"), nil
}

// resolveHost returns the addresses of HOST[:PORT]. A name without an address can be an alias in the
// user's ssh configuration, as it was for "fleet enroll".
func resolveHost(ctx context.Context, host string) ([]string, error) {
	addresses, err := client.Resolve(ctx, host)
	if err == nil {
		return addresses, nil
	}

	alias, port, splitErr := net.SplitHostPort(host)
	if splitErr != nil {
		alias, port = host, strconv.Itoa(client.DefaultPort)
	}
	if name := openssh.HostName(ctx, alias); !strings.EqualFold(name, alias) {
		return client.Resolve(ctx, net.JoinHostPort(name, port))
	}
	return nil, err
}

// targetFromAgent returns the local agent's fleet. It returns nil if the user expects another fleet,
// or if the agent has no address to contact.
func targetFromAgent(ctx context.Context, local *client.Local, status *fleet.LocalStatus, host string, pinned fleet.ID) *Target {
	id, err := fleet.ParseID(string(status.FleetId))
	if err != nil || !pinAllows(pinned, id) {
		return nil
	}
	addresses := LocalVoters(ctx, local, host)
	if len(addresses) == 0 {
		return nil
	}
	return &Target{Fleet: id, Addresses: addresses}
}

// pinAllows reports whether id is the pinned fleet, or no fleet is pinned.
func pinAllows(pinned, id fleet.ID) bool { return pinned == "" || pinned == id }

// noFleetError explains that a login needs a host. agentErr is the result of asking the local agent.
func (l Login) noFleetError(agentErr error) error {
	command := "fleet login"
	if l.SSO != nil {
		command += " --sso"
	}
	if l.RootKey != "" {
		command += " --root-key " + openssh.Quote(l.RootKey)
	}

	problem := "no fleet specified"
	if fleet.KindOf(agentErr) == fleet.Denied {
		problem += ", and only root and the group fleet can ask this host's agent"
	}
	return operator.Usagef("%s", problem).WithHint("run %s HOST, where HOST is a voter's name or IP[:PORT]", command)
}

// fingerprintOf formats a fleet ID as the fingerprint of its root key. Both are the first 16
// bytes of the same hash.
func fingerprintOf(id fleet.ID) string {
	var groups []string
	for chunk := range slices.Chunk([]byte(id), 4) {
		groups = append(groups, string(chunk))
	}
	return strings.Join(groups, "-")
}

// probeFleetIdentity returns the fleet identity presented by the first address that responds.
func (l Login) probeFleetIdentity(ctx context.Context, addresses []string) (seen transport.Seen, address string, _ error) {
	var failures []error
	for _, addr := range addresses {
		seen, err := transport.Peek(ctx, l.Dial, addr, l.Now)
		if err == nil {
			return seen, addr, nil
		}
		failures = append(failures, err)
	}
	if len(failures) == 1 {
		return seen, "", failures[0]
	}
	return seen, "", errors.Join(failures...)
}

// ParseFleetID accepts a fleet's ID or its root key's fingerprint. Empty text returns an empty ID.
func ParseFleetID(text string) (fleet.ID, error) {
	if text == "" {
		return "", nil
	}
	id, err := fleet.ParseID(strings.ToLower(strings.ReplaceAll(text, "-", "")))
	if err != nil {
		return "", operator.Usagef("invalid --fleet %.80q: expected a fleet ID of 32 hex digits, with or without hyphens", text).
			WithHint("run fleet status on one of its hosts; the ID follows the fleet's name")
	}
	return id, nil
}
