package enroll

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/voters"
	"fleet/node/system/openssh"
)

var quorumSizes = []int{1, 3, 5}

// selectVoters returns the named hosts. Voters can read every secret, so there is a default only
// where there is no choice to make.
func selectVoters(hosts []*host, names []string) ([]*host, error) {
	if len(names) == 0 {
		if len(hosts) == 1 || len(hosts) == 3 {
			return hosts, nil
		}
		return nil, operator.Usagef("--voters is required for %d hosts", len(hosts)).
			WithHint("name one, three or five hosts that you trust to store the fleet's state and secrets")
	}
	if !slices.Contains(quorumSizes, len(names)) {
		return nil, operator.Usagef("--voters names %d hosts, but a fleet has one, three or five voters", len(names))
	}

	var selected []*host
	for _, name := range names {
		i := slices.IndexFunc(hosts, func(h *host) bool { return h.Name == name })
		if i < 0 {
			return nil, operator.Usagef("the voter %s is not among the hosts to enroll", name)
		}
		selected = append(selected, hosts[i])
	}
	return selected, nil
}

// checkVoterAddresses returns the addresses of the planned voters, and fails those without one.
func (c *creation) checkVoterAddresses() (addresses []string) {
	const hint = `to use the addresses that ssh connects to, add --advertise-ssh; or write "advertise: IP:7790" into /etc/fleet/fleet.yaml on each voter`

	for _, voter := range c.voters {
		address := voter.facts.Address
		switch {
		case voter.failed():
			continue
		case address == "":
			voter.Err = fleet.Errorf(fleet.Invalid, "it has no default route, so its address is unknown").WithHint(hint)
		case slices.Contains(addresses, address):
			voter.Err = fleet.Errorf(fleet.Conflict, "another voter has the same address, %s", address).WithHint(hint)
		default:
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// chooseAddress handles a planned voter that ssh has reached at another address than it would advertise.
func (h *host) chooseAddress(ctx context.Context, useSSHAddress bool) error {
	reached := netip.AddrPortFrom(h.shell.Address.Unmap().WithZone(""), h.facts.Port)
	if h.enrolled() || h.facts.AddressIsSet || !reached.Addr().IsGlobalUnicast() || reached.String() == h.facts.Address {
		return nil
	}

	if useSSHAddress {
		// The later steps inherit the variable, and write it to the host's configuration.
		if _, err := h.run(ctx, "export FLEET_ADVERTISE="+openssh.Quote(reached.String())); err != nil {
			return err
		}
		return h.readFacts(ctx)
	}

	// Most hosts with both IPv4 and IPv6 have them on one network.
	if own, err := netip.ParseAddrPort(h.facts.Address); err == nil && own.Addr().Is4() == reached.Addr().Is4() {
		h.warn("a voter advertises the address of its default route, and ssh reaches this one at another",
			"to create the fleet on the addresses that ssh uses, add --advertise-ssh")
	}
	return nil
}

// lacksPlannedVoter reports that a new fleet must not be created, and says so. It would start on
// whichever voter passed, and stay there if the operator then chose other voters.
func (e *enrollment) lacksPlannedVoter() bool {
	if e.fleetExists() {
		return false
	}
	failed := slices.DeleteFunc(slices.Clone(e.creation.voters), func(h *host) bool { return !h.failed() })
	if len(failed) > 0 {
		e.warn("fleet "+e.New.Name+" is not created until all of its voters pass the checks",
			"fix "+foldNames(failed)+", or choose other hosts with --voters")
	}
	return len(failed) > 0
}

// chooseFirstVoter selects the host on which to create the fleet. After an interruption, that
// must be the same host; see pendingFleet.
func (c *creation) chooseFirstVoter() error {
	for _, voter := range c.voters {
		permitted := c.pending == nil || c.pending.Node == voter.facts.Node
		if permitted && !voter.failed() {
			c.firstVoter = voter
			return nil
		}
	}

	if c.pending == nil {
		return fleet.Errorf(fleet.Conflict, "cannot create fleet %s: no voter passed the checks", c.Name)
	}
	return fleet.Errorf(fleet.Conflict, "an earlier run began to create fleet %s on %s, and it can be finished only there", c.Name, c.pending.Host).
		WithHint("fix that host, and list it in --voters; if it is lost, delete %s and %s to start again", c.RootKeyPath, c.credentialPath())
}

// addVoters promotes the other planned voters in one change, once all of them have joined.
func (e *enrollment) addVoters(ctx context.Context) error {
	change := &voters.Change{
		API:  e.api,
		File: e.creation.rootFile,
		Root: e.creation.root,
		Now:  e.Now,
		Note: e.Observer.Note,
		Warn: e.Observer.Warn,
	}
	if err := change.Load(ctx); err != nil {
		return err
	}
	e.creation.voterCount = len(change.Trust.Voters)

	votes := func(h *host) bool { return change.Trust.HasVoter(h.facts.Node) }
	missing := slices.DeleteFunc(slices.Clone(e.creation.voters), votes)
	someFailed := slices.ContainsFunc(e.creation.voters, (*host).failed)

	// Repeating an old command line must not reinstate a voter that was removed since.
	quorumWasChanged := change.Trust.Version > 1
	firstVoterIsListed := len(missing) < len(e.creation.voters)

	switch {
	case len(missing) == 0:
		return nil
	case someFailed && quorumWasChanged:
		return nil // a host that could not be inspected may well be a voter
	case someFailed:
		e.warn("the fleet has only one voter until all planned voters have joined", "fix the failed ones, and repeat this command")
		return nil
	case e.creation.voterCount == 1 && (quorumWasChanged || !firstVoterIsListed):
		e.otherVotersErr = fleet.Errorf(fleet.Conflict, "fleet %s already exists with one voter, so %s did not become voters", e.New.Name, foldNames(missing)).
			WithHint("see the voter with: fleet quorum ls; change it with fleet quorum add or fleet quorum replace; or start again with: fleet unenroll --all")
		return nil
	case quorumWasChanged:
		e.warn("the fleet already has other voters, so "+foldNames(missing)+" will not vote", "change the voters with fleet quorum")
		return nil
	}

	if err := e.promote(ctx, change, missing); err != nil {
		return fmt.Errorf("make %s voters: %w", foldNames(missing), err)
	}
	return e.saveVoterAddresses(ctx)
}

func (e *enrollment) promote(ctx context.Context, change *voters.Change, hosts []*host) error {
	e.Observer.Note("adding the voters " + foldNames(hosts))

	ids := operator.Map(hosts, func(h *host) string { return string(h.facts.Node) })
	plan, err := change.PlanAdd(ctx, ids)
	if err != nil {
		return err
	}
	for _, candidate := range plan.Candidates {
		if err := confirmFingerprint(ctx, candidate, hosts); err != nil {
			return err
		}
	}

	const force = false
	committed, err := change.Commit(ctx, plan, force)
	if err != nil {
		return err
	}
	if voters.Await(ctx, e.api, committed) == nil {
		return fleet.Errorf(fleet.Unknown, "the change was committed, but the quorum does not show it yet").
			WithHint("check it with fleet quorum ls")
	}
	e.creation.voterCount = len(plan.Voters)
	return nil
}

// confirmFingerprint makes the comparison that "fleet quorum add" leaves to a person: the keys
// that arrived through the fleet must be those that the host reports over ssh.
func confirmFingerprint(ctx context.Context, candidate *identity.SignedCandidate, hosts []*host) error {
	i := slices.IndexFunc(hosts, func(h *host) bool { return h.facts.Node == candidate.Node })
	if i < 0 {
		return fleet.Errorf(fleet.Conflict, "%s is eligible, and would also become a voter", candidate.Node).
			WithHint("add it to --voters, or run: fleet quorum remove %s", candidate.Node)
	}

	h := hosts[i]
	if err := h.readFacts(ctx); err != nil {
		return fmt.Errorf("%s: %w", h.Name, err)
	}
	if h.facts.Candidate != candidate.Fingerprint() {
		return fleet.Errorf(fleet.Unauthenticated, "the fleet and %s report different fingerprints for that host", h.Name)
	}
	return nil
}
