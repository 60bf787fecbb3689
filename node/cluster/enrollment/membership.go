package enrollment

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// membershipTimeout bounds CheckMembership.
const membershipTimeout = 4 * time.Second

// CheckMembership asks the voters whether the host is still in the fleet, and changes
// nothing. It returns nil if so, the record for SaveGone if the host was removed, and
// an error if neither is confirmed. A removal requires the same proof as in the agent:
// K voters of trust.json report it, and the host is not in the quorum.
func (r *Rejoiner) CheckMembership(ctx context.Context) (*Gone, error) {
	ctx, cancel := context.WithTimeout(ctx, membershipTimeout)
	defer cancel()

	trust, err := r.Dir.Trust(r.Info.Root())
	if err != nil {
		return nil, err
	}
	peers, err := r.Dir.Peers()
	if err != nil {
		return nil, err
	}
	peers = slices.DeleteFunc(peers, func(p Peer) bool { return !trust.HasVoter(p.Node) })

	trust, enrolled, removed := r.pollVoters(ctx, trust, peers)

	yes, _ := enrolled.count(trust)
	no, message := removed.count(trust)
	switch {
	case no == 0 && yes == 0:
		return nil, errors.New("no voter confirmed it")
	case no == 0:
		return nil, nil
	case no < trust.K && yes >= trust.K:
		return nil, nil // K voters outweigh an unconfirmed removal
	case no < trust.K:
		return nil, fmt.Errorf("%d of the required %d voters reported that it was removed", no, trust.K)
	}

	if _, err := r.Dir.LoadIdentity(Quorum); !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("the voters reported that it was removed, but it still has a quorum identity")
	}
	return &Gone{How: GoneRemoved, Message: fmt.Sprintf("%.512s", message), At: fleet.InstantOf(r.Now().UnixNano())}, nil
}

// pollVoters asks all peers at once, until K voters agree or all have responded. It returns the
// newest trust.json that it saw, and who reported the host as enrolled or as removed.
func (r *Rejoiner) pollVoters(ctx context.Context, known *identity.Trust,
	peers []Peer) (trust *identity.Trust, enrolled, removed voterReports) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	poll := &membershipPoll{root: r.Info.Root(), trust: known, enrolled: voterReports{}, removed: voterReports{}}
	var wg sync.WaitGroup
	for _, p := range peers {
		wg.Go(func() {
			who, renewal, refusal := r.Ask(ctx, []string{p.Address})
			if renewal == nil {
				return // there was no valid, final response
			}
			if settled := poll.record(who, renewal, refusal); settled {
				cancel() // do not wait for unreachable voters
			}
		})
	}
	wg.Wait()
	return poll.trust, poll.enrolled, poll.removed
}

// A membershipPoll collects the responses for pollVoters.
type membershipPoll struct {
	root fleet.PublicKey

	mu                sync.Mutex // guards the fields below
	trust             *identity.Trust
	enrolled, removed voterReports
}

// record adds a result of Rejoiner.Ask, and reports whether K voters now agree.
func (p *membershipPoll) record(who identity.Peer, renewal *Renewal, refusal error) (settled bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// The newest trust.json determines whose responses count.
	if next, err := identity.ParseTrust(renewal.Trust, p.root); err == nil && next.Replaces(p.trust) {
		p.trust = next
	}

	voter := identity.TrustVoter{Node: who.Node, Key: who.Key}
	if refusal == nil {
		p.enrolled[voter] = ""
	} else if e, ok := errors.AsType[*fleet.Error](refusal); ok && e.Code == fleet.CodeNodeRemoved {
		p.removed[voter] = e.Message
	}

	yes, _ := p.enrolled.count(p.trust)
	no, _ := p.removed.count(p.trust)
	return yes >= p.trust.K || no >= p.trust.K
}

// voterReports holds the messages of the hosts that gave the same answer.
type voterReports map[identity.TrustVoter]string

// count returns how many of the reports are from voters of trust, and the message of one of them.
func (r voterReports) count(trust *identity.Trust) (n int, message string) {
	for _, voter := range trust.Voters {
		if text, ok := r[voter]; ok {
			n++
			message = text
		}
	}
	return n, message
}

// Unknown reports whether a voter at one of the addresses has no record of the host.
func (r *Rejoiner) Unknown(ctx context.Context, addresses []string) bool {
	ctx, cancel := context.WithTimeout(ctx, membershipTimeout/2)
	defer cancel()
	_, _, err := r.Ask(ctx, addresses)
	return fleet.KindOf(err) == fleet.NotFound
}

// MissingLabels returns the labels that a token would give a new host, and that this one lacks.
func (r *Rejoiner) MissingLabels(ctx context.Context, token identity.JoinToken) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, membershipTimeout)
	defer cancel()

	asking := *r
	asking.activation = token.Activation
	_, renewal, err := asking.Ask(ctx, token.Addresses)
	if err != nil {
		return nil, err
	}
	return renewal.missingLabels, nil
}
