package agentcmd

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/textlist"
	"fleet/node/operator/rollout"
	"fleet/node/operator/sessions"
	"fleet/node/spec/nodeset"
	"fleet/node/system/service"
	"fleet/raftfsm/entry"
)

// listPersonalJobs shows the processes whose UID is in the range of personal accounts.
const listPersonalJobs = `ps -eo uid:10,etime,args | grep -E "^2[01][0-9]{8} "`

// personalJobWarnings names the hosts on which an upgrade may kill people's background jobs. It is the
// agent that is being replaced that kills them, so the new one cannot prevent it.
func personalJobWarnings(ctx context.Context, api *client.Client, p rollout.Plan) []fleet.Warning {
	var affected []rollout.Host
	for _, phase := range p.Phases {
		for _, h := range phase.Hosts {
			if killsPersonalJobs(h.Version) {
				affected = append(affected, h)
			}
		}
	}
	if len(affected) == 0 {
		return nil
	}

	accountsOf, err := sessions.PersonalAccountsByHost(ctx, api, entry.KeptCommands)
	if err != nil {
		return []fleet.Warning{{Message: fmt.Sprintf("not checked whether the upgrade kills jobs of personal accounts: %v", err)}}
	}

	var hosts, accounts []string
	for _, h := range affected {
		if used := accountsOf[h.ID]; len(used) > 0 {
			hosts = append(hosts, h.Name)
			accounts = append(accounts, used...)
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	return []fleet.Warning{{
		Message: fmt.Sprintf("release 0.5.0 kills the tmux and nohup jobs of personal accounts when it is upgraded; on %s, that can affect %s",
			nodeset.Fold(hosts), textlist.Abbreviate(accounts)),
		Remedy: fmt.Sprintf("let them finish, or use --exclude; list them with: fleet run '%s' -- '%s'", nodeset.Fold(hosts), listPersonalJobs),
	}}
}

// killsPersonalJobs reports whether an agent has personal accounts, and kills their jobs when it stops.
func killsPersonalJobs(version string) bool {
	hasAccounts, known := service.NewerVersion(version, "0.4.999")
	sparesJobs, _ := service.NewerVersion(version, "0.5.999")
	return known && hasAccounts && !sparesJobs
}
