package audit

import (
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// ActionGetSecrets is the action of each line that records who received secrets.
const ActionGetSecrets = "GetSecrets"

// SecretReads returns copies of activity a whose Target fields together list all secrets, each
// as "NAME (v3)". It uses Target because Notes preserves that field when it aggregates
// repeated activities.
func SecretReads(a fleet.Activity, secrets []string) (all []fleet.Activity) {
	a.Kind, a.Action, a.Outcome = fleet.AuditRead, ActionGetSecrets, fleet.OutcomeSuccess
	for len(secrets) > 0 {
		n, size := 1, len(secrets[0])
		for ; n < len(secrets) && size+1+len(secrets[n]) <= entry.MaxLineText; n++ {
			size += 1 + len(secrets[n])
		}
		a.Target = strings.Join(secrets[:n], " ")
		all, secrets = append(all, a), secrets[n:]
	}
	return all
}
