package staterollout

import (
	"fmt"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

// maxRemarks limits the different remarks that are printed after a rollout.
const maxRemarks = 5

// printRemarks prints what limits the success of hosts, such as an earlier firewall rule that stays.
func printRemarks(env *cmdenv.Env, c *cli.Context, api *client.Client, name string) {
	hosts, err := api.AssociationHosts(c.Context, fleet.DescribeAssociationHostsRequest{Name: name})
	if err != nil {
		env.Notes([]string{"cannot read the remarks of the hosts: " + err.Error()})
		return
	}

	byRemark := map[string][]string{}
	for _, h := range hosts {
		if succeeded := h.Status == fleet.SyncInSync || h.Status == fleet.SyncCorrected; succeeded && h.Reason != "" {
			byRemark[h.Reason] = append(byRemark[h.Reason], h.Host)
		}
	}

	var notes []string
	for _, remark := range slices.Sorted(maps.Keys(byRemark)) {
		notes = append(notes, display.Truncate(nodeset.Fold(byRemark[remark]), display.MaxHostList)+": "+remark)
	}
	if more := len(notes) - maxRemarks; more > 0 {
		notes = append(notes[:maxRemarks], fmt.Sprintf("for %s, see: fleet state show %s", display.Count(more, "more remark"), name))
	}
	env.Notes(notes)
}
