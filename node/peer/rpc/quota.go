package rpc

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/quota"
)

// A Quota limits the rate of one agent's calls, across all its connections to this host and all
// methods that share the quota. Together with the in-flight limits, quotas bound the load that a
// stolen agent key can cause. See docs/reference/quotas.md.
type Quota struct {
	Name string
	Rate quota.Rate
}

var (
	// A normal host sends a few heartbeats per minute.
	generalQuota = Quota{"general", quota.Rate{PerSecond: 20, Burst: 60}}

	// For results and relayed traffic. The burst covers a backlog after a quorum outage.
	resultQuota = Quota{"results", quota.Rate{PerSecond: 50, Burst: 500}}

	// Separate, so that a backlog of these calls cannot delay heartbeats or results.
	transferQuota = Quota{"transfers", quota.Rate{PerSecond: 50, Burst: 500}}

	// For calls that write a log entry or issue a certificate.
	commitQuota = Quota{"commits", quota.Rate{PerSecond: 0.1, Burst: 10}}

	// A permit can write a log entry too, but a waiting host asks every two seconds.
	permitQuota = Quota{"patch permits", quota.Rate{PerSecond: 1, Burst: 20}}

	// A report of holds can write a log entry too, and each change with drain scripts causes two or three.
	holdQuota = Quota{"holds", quota.Rate{PerSecond: 1, Burst: 60}}

	// A search reads all advisories of a release. A host needs one for each patch step, and
	// retries for 18 seconds.
	searchQuota = Quota{"advisory searches", quota.Rate{PerSecond: 0.2, Burst: 20}}

	// A scan reads the advisories of a host's packages. A host asks once or twice for each patch step.
	scanQuota = Quota{"advisory scans", quota.Rate{PerSecond: 0.5, Burst: 30}}

	// Quorum members are not rate limited, because they are few and carry the work of the whole
	// fleet.
	unmetered = Quota{}
)

// maxQuotas is the number of agents tracked individually, which is more than a fleet can have.
const maxQuotas = 32 << 10

// quotas are a server's rate limiters.
type quotas map[Quota]*quota.Limiter[fleet.NodeID]

func newQuotas(methods []Method) quotas {
	q := quotas{}
	for _, m := range methods {
		if m.Quota != unmetered && q[m.Quota] == nil {
			q[m.Quota] = quota.New[fleet.NodeID](m.Quota.Rate, maxQuotas)
		}
	}
	return q
}

// take counts a call against the peer's rate limit, or rejects it.
func (q quotas) take(m Method, peer identity.Peer, now time.Time) error {
	if peer.Role != fleet.RoleAgent {
		return nil
	}
	wait := q[m.Quota].Take(peer.Node, now)
	if wait == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Throttled, "%s called %s more than %g times per second", peer.Node, m.Name, m.Quota.Rate.PerSecond).
		WithHint("try again in %s", max(wait.Round(time.Second), time.Second)).RetryIn(wait)
}
