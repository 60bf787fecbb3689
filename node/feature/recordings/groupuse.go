package recordings

// The first audit line of a session shows the groups that its own roles give a personal account. But
// groups belong to the account. Its other sessions can use them too, and so can the jobs that remain
// after a disconnect. Only the host knows about those, so this file audits them from its reports.

import (
	"context"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/quota"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// groupUseRate keeps a stolen host from flooding the trail. An honest host sends a throttled report again.
var groupUseRate = quota.Rate{PerSecond: 0.2, Burst: 60}

const maxReportingHosts = 4096 // that the rate limiter tracks

func (k *Store) handleReportGroups(ctx context.Context, peer identity.Peer, req *rpc.GroupUseReport) (*rpc.Empty, error) {
	if wait := k.groupUses.Take(peer.Node, time.Now()); wait > 0 {
		return nil, fleet.Errorf(fleet.Throttled, "too many reports about personal accounts")
	}
	if err := k.catchUp(ctx); err != nil { // the sessions may be new
		return nil, err
	}

	// An invalid item must not cost the others their lines.
	var invalid error
	v := k.host.Store().Snapshot().View
	for i := range req.Uses {
		a, err := groupUseActivity(v, peer.Node, &req.Uses[i], k.host.Now())
		if err != nil {
			invalid = err
			continue
		}
		k.note(a)
	}
	return &rpc.Empty{}, invalid
}

// groupUseActivity returns the audit line for a host's report. It names a person or an approval only
// if they belong to the reported account.
func groupUseActivity(v state.View, host fleet.NodeID, use *rpc.GroupUse, now time.Time) (fleet.Activity, error) {
	account := use.From.Grant.Account
	if known := v.PersonalAccount(account.Owner); known == nil || *known != account {
		return fleet.Activity{}, fleet.Errorf(fleet.Invalid, "%.40q is not a personal account", account.Name)
	}

	a := fleet.Activity{
		Kind:    fleet.AuditSession,
		Action:  fleet.ActionStartGroupUse,
		Outcome: fleet.OutcomeSuccess,
		Target:  string(use.Session),
		Hosts:   raftfsm.AuditHosts(v, host),
		Detail: map[string]string{
			"RunAs":   fleet.Personal,
			"Account": account.Name,
			"Groups":  strings.Join(use.From.Grant.Groups, ","),
		},
	}
	if use.Ended {
		a.Action = fleet.ActionEndGroupUse
	}
	if use.Jobs {
		a.Detail[fleet.DetailJobs] = "true"
	}
	if use.Ago > 5*time.Second {
		a.Detail["Happened"] = now.Add(-use.Ago).UTC().Format(fleet.AuditTimeLayout)
	}

	var person fleet.OperatorName
	a.Operator, person = userOf(v, use, now.UnixNano())
	if person != a.Operator {
		a.SetDetail(fleet.DetailPerson, string(person))
	}
	if lease := v.Lease(use.From.Signer.Key); lease != nil && lease.Parent == person {
		raftfsm.ApprovalOfLease(v, lease).AddTo(&a)
	}
	return a, nil
}

// userOf returns who opened the session of a report, and the person behind them. Both are empty if
// neither the session nor its signer is stored any longer.
func userOf(v state.View, use *rpc.GroupUse, now int64) (operator, person fleet.OperatorName) {
	account := use.From.Grant.Account
	if c := v.Command(use.Session); c != nil && c.Personal != nil && c.Personal.Account == account {
		return c.Operator, v.CommandPerson(c)
	}

	signer, err := v.SponsorOf(use.Signer.Name, use.Signer.Key, now)
	if err != nil {
		return "", ""
	}
	if own := v.AccountOf(signer); own == nil || *own != account {
		return "", ""
	}
	return signer.Name, signer.Person()
}
