package enroll

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator/credentials"
)

// maxTunnelHosts is how many hosts are tried as a route to the voters.
const maxTunnelHosts = 3

// connect opens e.api. Voters behind a jump host are unreachable from this machine, so it falls
// back to an ssh tunnel through one of the hosts. TLS still ends at the voter.
func (e *enrollment) connect(ctx context.Context, hosts []*host) error {
	api, directErr := credentials.Open(ctx, e.Credential, e.CredentialPath, e.Client, e.Observer.Note)
	if !isUnreachable(directErr) {
		e.api = api
		return directErr
	}

	for _, h := range e.tunnelHosts(hosts) {
		options := e.Client
		options.Dial = h.SSH.Dial
		api, err := credentials.Open(ctx, e.Credential, e.CredentialPath, options, e.Observer.Note)
		if isUnreachable(err) {
			continue
		}
		if err != nil {
			return err
		}

		e.api = api
		e.Client = options
		remedy := fmt.Sprintf("for other commands, run ssh -a -fNL 7790:%s %s, and set FLEET_ADDRESS=127.0.0.1", api.Address(), h.SSH.Host)
		e.warn("this machine cannot reach the voters, so this run uses an ssh tunnel", remedy)
		return nil
	}
	return fmt.Errorf("cannot reach the voters directly or with ssh -W: %w", directErr)
}

// tunnelHosts returns the hosts that are most likely to reach a voter. A voter reaches itself even
// behind a firewall, and a running agent has usually reached one.
func (e *enrollment) tunnelHosts(hosts []*host) []*host {
	rank := func(h *host) int {
		switch {
		case h.removal.Voter || slices.Contains(e.Credential.Addresses, h.facts.Address):
			return 0
		case h.facts.Running:
			return 1
		}
		return 2
	}
	ranked := slices.SortedStableFunc(slices.Values(hosts), func(a, b *host) int { return rank(a) - rank(b) })
	return ranked[:min(len(ranked), maxTunnelHosts)]
}

func isUnreachable(err error) bool {
	kind := fleet.KindOf(err)
	return kind == fleet.Unavailable || kind == fleet.NoQuorum
}

// saveVoterAddresses updates the credential, which would otherwise depend on the first voter.
// Every new connection does that.
func (e *enrollment) saveVoterAddresses(ctx context.Context) error {
	api, err := credentials.Open(ctx, e.Credential, e.CredentialPath, e.Client, e.Observer.Note)
	if err != nil {
		return err
	}
	api.Close()
	return nil
}
