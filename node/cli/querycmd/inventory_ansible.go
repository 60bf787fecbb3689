package querycmd

// This file implements "fleet inventory ansible", from which Ansible reads the fleet's hosts.

import (
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
)

// inventoryAnsible implements Ansible's protocol for inventory scripts, which answers in JSON:
// --list asks for all groups and hosts, and --host NAME for the variables of one host.
func inventoryAnsible(env *cmdenv.Env, c *cli.Context) error {
	host := opt.Host.Get(c)
	wantsHost := host != ""
	wantsList := opt.List.Get(c)
	if wantsHost == wantsList {
		return cmdenv.Usagef("specify either --list or --host NAME").WithHint("Ansible passes these flags itself: ansible -i FILE all -m ping")
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	nodes, err := targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return err
	}
	cred, _, err := env.Credential(c)
	if err != nil {
		return err
	}

	list, byHost, warnings := query.Ansible(nodes, cred.Name)
	if wantsList {
		env.WarningLines(warnings)
		return printAnsibleJSON(env, list)
	}
	if variables := byHost[host]; variables != nil {
		return printAnsibleJSON(env, variables)
	}

	// The list omits hosts that the operator may not read. Report a denial instead of "not found".
	const brief = true
	if _, err := targets.One(c.Context, api, host, brief); fleet.KindOf(err) == fleet.Denied {
		return err
	}
	return fleet.Errorf(fleet.NotFound, "host %q not found", host)
}

func printAnsibleJSON(env *cmdenv.Env, answer any) error {
	b, err := json.MarshalIndent(answer, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(env.Out, display.EscapeJSON(string(b)))
	return err
}
