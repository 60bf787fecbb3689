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
	a.Kind = fleet.AuditRead
	a.Action = ActionGetSecrets
	a.Outcome = fleet.OutcomeSuccess

	for len(secrets) > 0 {
		// Take as many as fit in a line, but at least one.
		n := 1
		size := len(secrets[0])
		for n < len(secrets) && size+1+len(secrets[n]) <= entry.MaxLineText {
			size += 1 + len(secrets[n])
			n++
		}

		a.Target = strings.Join(secrets[:n], " ")
		all = append(all, a)
		secrets = secrets[n:]
	}
	return all
}
