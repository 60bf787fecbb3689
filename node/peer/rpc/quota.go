package rpc

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/quota"
)

// Rate limits for one agent, across all its connections to this host. Together with the
// in-flight limits they bound the load that a stolen agent key can cause. A normal host sends
// a few heartbeats per minute, results as commands finish, and an occasional address change.
// Quorum members are not rate limited, because they are few and carry the work of the whole
// fleet.
var (
	defaultRate = quota.Rate{PerSecond: 20, Burst: 60}
	resultRate  = quota.Rate{PerSecond: 50, Burst: 500} // the burst covers a backlog after a quorum outage
	commitRate  = quota.Rate{PerSecond: 0.1, Burst: 10} // calls that write a log entry or issue a certificate
)

// maxQuotas is the number of agents tracked individually, which is more than a fleet can have.
const maxQuotas = 32 << 10

// quotas are a server's rate limiters.
type quotas struct {
	general, result, commit, session *quota.Limiter[fleet.NodeID]
}

func newQuotas() quotas {
	return quotas{
		general: quota.New[fleet.NodeID](defaultRate, maxQuotas), result: quota.New[fleet.NodeID](resultRate, maxQuotas),
		commit: quota.New[fleet.NodeID](commitRate, maxQuotas), session: quota.New[fleet.NodeID](resultRate, maxQuotas),
	}
}

// of returns the limiter for a method that agents call. Methods that quorum members can also
// call carry relayed fleet traffic, so they get the higher result rate.
func (q quotas) of(m Method) (*quota.Limiter[fleet.NodeID], quota.Rate) {
	if allowed(m, fleet.RoleQuorum) {
		return q.result, resultRate
	}
	switch m.Name {
	case MethodReport.Name, MethodPutBlob.Name:
		return q.result, resultRate
	case MethodReportSession.Name, MethodFetchPackage.Name, MethodFetchStored.Name, MethodPatchTarget.Name, MethodPatchBegin.Name: // separate quota, so that a backlog of these calls cannot delay heartbeats or results
		return q.session, resultRate
	case MethodRenew.Name, MethodChangeAddress.Name, MethodLeave.Name, MethodAppoint.Name:
		return q.commit, commitRate
	}
	return q.general, defaultRate
}

// take counts a call against the peer's rate limit, or rejects it.
func (q quotas) take(m Method, peer identity.Peer, now time.Time) error {
	if peer.Role != fleet.RoleAgent {
		return nil
	}
	bucket, rate := q.of(m)
	wait := bucket.Take(peer.Node, now)
	if wait == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Throttled, "%s called %s more than %g times per second", peer.Node, m.Name, rate.PerSecond).
		WithHint("try again in %s", max(wait.Round(time.Second), time.Second)).RetryIn(wait)
}
