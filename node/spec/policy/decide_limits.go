package policy

// This file compares one request with the limits of one permission, such as its hosts, accounts and
// documents. A failed check returns the end of a sentence that starts with the role's name, such as
// "allows it only as deploy".

import (
	"cmp"
	"slices"
	"strings"
)

// How close a request came to being allowed, by the limit at which it failed. Decide explains a
// denial with the highest rank.
const (
	rankLabels  = 0
	rankVoter   = 1
	rankName    = 2 // of an object or a document
	rankAccount = 3
	rankDetails = 4 // the tunnels, or the version and parameters of the document
)

// check returns the reason that the permission does not allow r, if any. rank is that of
// the limit at which r failed.
func (p *permission) check(r *Request) (rank int, problem violation) {
	if p.hostLimitAppliesTo(r) {
		if r.Host == nil || !r.Host.hasAll(p.labels) {
			return rankLabels, violation{text: "allows it only on " + p.hosts()}
		}
		if !p.coversHost(*r.Host) {
			return rankVoter, violation{text: "excludes voters"}
		}
	}
	return p.checkContent(r)
}

// hostLimitAppliesTo reports whether r must name a host that matches the permission's labels.
func (p *permission) hostLimitAppliesTo(r *Request) bool {
	switch {
	case len(p.labels) == 0:
		return false // the permission covers all hosts
	case r.Host == nil && r.Partial:
		return false // the request does not ask about a host
	case r.Host == nil && p.operation == DefineGrant:
		// A grant selects its hosts in its content. The state machine does not parse that, so the leader
		// checks those labels instead.
		return false
	}
	return true
}

// limitsApplyTo reports whether limits apply to a field of r, given its value.
func (r *Request) limitsApplyTo(field string) bool {
	return field != "" || !r.Partial
}

// checkContent is like check, but ignores the host.
func (p *permission) checkContent(r *Request) (rank int, problem violation) {
	switch {
	case len(p.names) > 0 && r.limitsApplyTo(r.Name) && !p.coversName(r.Name):
		return rankName, violation{text: "allows it only for " + p.nameLimit()}
	case len(p.accounts) > 0 && r.limitsApplyTo(r.Account) && !slices.Contains(p.accounts, r.Account):
		return rankAccount, violation{text: "allows it only as " + strings.Join(p.accounts, " or ")}
	case !p.coversTunnels(r.Tunnels):
		return rankDetails, violation{text: "allows only tunnels to " + strings.Join(p.tunnels, " or ")}
	case len(p.documents) > 0 && r.limitsApplyTo(r.Document):
		return p.checkDocuments(r)
	}
	return 0, violation{}
}

// checkDocuments is like check, for the document of r. One matching document rule is enough.
func (p *permission) checkDocuments(r *Request) (rank int, problem violation) {
	// This is the result if no rule names the document. A rule that does gives a more precise one.
	rank = rankName
	problem.text = "allows only " + p.documentNames()

	for i := range p.documents {
		d := &p.documents[i]
		if p.operation == ReadDocuments && includes(d, r.Document) {
			return 0, violation{}
		}
		if d.Name != r.Document {
			continue
		}
		if p.operation != SendCommand {
			return 0, violation{} // only running a document depends on its version and parameters
		}

		rank = rankDetails
		problem = checkDocument(d, r, cmp.Or(p.role, "ROLE"))
		if problem.text == "" {
			return 0, violation{}
		}
	}
	return rank, problem
}
