package voterplan

// This file signs a Plan with the root key. The result has two certificates for each candidate host,
// and the next trust.json, which lists the voters and their issuing keys. An issuing key signs the
// certificates of hosts; its field Until is 0 until the key is retired.

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// Changes reports whether trust.json changes, and so whether the root key has
// more to sign than certificates.
func (p *Plan) Changes() bool { return p.next != nil }

// Sign builds the request, with the candidates' certificates and, if it changes, the next
// trust.json. The root key file records that version before it is returned (see
// identity.RootKeyFile.SignTrust).
func (p *Plan) Sign(root identity.PrivateKey, file *identity.RootKeyFile, now time.Time) (*fleet.ChangeQuorumRequest, error) {
	req := &fleet.ChangeQuorumRequest{}
	for _, c := range p.Candidates {
		quorum, err := identity.IssueQuorum(root, file.Certificate, c.Node, c.Quorum, now)
		if err != nil {
			return nil, err
		}
		issuer, err := identity.IssueIssuer(root, file.Certificate, c.Node, c.Issuer, now)
		if err != nil {
			return nil, err
		}
		req.Candidates = append(req.Candidates, fleet.NewVoter{
			InstanceId:        c.Node,
			QuorumCertificate: quorum,
			IssuerCertificate: issuer,
		})
	}
	if p.next == nil {
		return req, nil
	}

	p.next.Issuers = pruneIssuers(p.next.Issuers, now)
	req.After = p.next.Version
	trust, err := file.SignTrust(root, *p.next)
	if err != nil {
		return nil, err
	}
	req.Trust = trust
	return req, nil
}

// pruneIssuers drops expired keys, because the list has a size limit.
func pruneIssuers(issuers []identity.TrustIssuer, now time.Time) []identity.TrustIssuer {
	issuers = slices.DeleteFunc(issuers, func(i identity.TrustIssuer) bool {
		return i.Until != 0 && i.Until < now.UnixNano()
	})

	// Rather than fail at the limit, drop the key that expires first. Hosts with certificates from
	// it renew them immediately.
	for len(issuers) > identity.MaxIssuers {
		first, found := firstToExpire(issuers)
		if !found {
			break
		}
		issuers = slices.Delete(issuers, first, first+1)
	}
	return issuers
}

// firstToExpire returns the index of the retired key with the earliest expiry, if any is retired.
func firstToExpire(issuers []identity.TrustIssuer) (first int, found bool) {
	for i, issuer := range issuers {
		if issuer.Until == 0 {
			continue // still in use
		}
		if !found || issuer.Until < issuers[first].Until {
			first, found = i, true
		}
	}
	return first, found
}
