package engine

import (
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

func runOn(targets string) string {
	return "{name: run, action: 'aws:runCommand', inputs: {DocumentName: AWS-RunShellScript, Parameters: {commands: [id]}, " + targets + "}}"
}

func tagStep(hosts string) string {
	return "{name: tag, action: 'aws:createTags', inputs: {ResourceType: EC2, ResourceIds: " + hosts + ", Tags: [{Key: Cost Center, Value: '7'}]}}"
}

func findStep(inputs, field string) string {
	return fmt.Sprintf("{name: find, action: 'aws:executeAwsApi', inputs: {Service: ec2, Api: describe_instances, %s}, "+
		"outputs: [{Name: found, Type: StringList, Selector: '$.Reservations..Instances..%s'}]}", inputs, field)
}

// Runbooks written for EC2 can find, label and target hosts, within the operator's roles. What a host
// reports about itself never selects hosts.
func TestEC2InRunbooks(t *testing.T) {
	const runOnFound = `InstanceIds: '{{ find.found }}'`
	scenarios(t, map[string]func(*world){
		"filters select hosts": func(w *world) {
			w.offline = "b"
			const runningWebHosts = "Filters: [{Name: 'tag:role', Values: ['w*']}, {Name: instance-state-name, Values: [running]}]"
			w.runbook("ada", findStep(runningWebHosts, "InstanceId"), runOn(runOnFound))
			w.succeed()
			w.want("Success: find[] Success, run[a] Success")
		},
		"what a host reports does not": func(w *world) {
			for _, step := range []string{
				findStep("InstanceIds: [a]", "PrivateDnsName"),
				findStep("Filters: [{Name: private-dns-name, Values: [a]}]", "InstanceId"),
				findStep("Filters: [{Name: platform-details, Values: ['*']}]", "InstanceId"),
			} {
				w.runbook("ada", step, runOn(runOnFound))
				w.want("Failed: find[] Success, run[] Failed", "the output of a host cannot select hosts")
			}
		},
		"roles apply": func(w *world) {
			w.role("web", onLabel("web", policy.Read, policy.SendCommand, policy.AddTags))
			w.role("starter", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{policy.DefineRunbook, policy.SignalExecution}}}})
			w.operator("wes", "web", "starter")

			w.runbook("wes", findStep("MaxResults: 5", "InstanceId"), runOn(runOnFound))
			w.succeed()
			w.want("Success: find[] Success, run[ab] Success")

			w.runbook("wes", findStep("InstanceIds: [c]", "InstanceId"))
			w.want("Failed: find[] Failed", "may not read it")
			w.runbook("wes", tagStep("[a, c]"))
			w.want("Failed: tag[] Failed", "outside the roles")

			w.role("web", onLabel("web", policy.Read, policy.SendCommand))
			w.runbook("wes", tagStep("[a]"))
			w.want("Failed: tag[] Failed", "may not AddTagsToResource")

			w.saveTarget(entry.PutTargetV1{Name: "db", Targets: []fleet.Target{{Key: "tag:role", Values: []string{"db"}}}})
			w.runbook("wes", runOn("Targets: [{Key: 'resource-groups:Name', Values: [db]}]"))
			w.want("Failed: run[] Failed", "saved target db does not exist, or is outside the roles of wes")
		},
		"createTags labels each host": func(w *world) {
			w.runbook("ada", tagStep("[a, c]"), runOn("Targets: [{Key: 'tag:Cost Center', Values: ['7']}]"))
			w.succeed()
			w.want("Success: tag[] Success, run[ac] Success")
		},
		"resource groups": func(w *world) {
			const group = "Targets: [{Key: 'resource-groups:Name', Values: [g]}, " +
				"{Key: 'resource-groups:ResourceTypeFilters', Values: ['AWS::EC2::Instance']}]"
			w.saveTarget(entry.PutTargetV1{
				Name: "g", NodeSet: "a,b,c!" + string(nodeID("a")), Targets: []fleet.Target{{Key: "tag:role", Values: []string{"web"}}},
			})
			w.runbook("ada", runOn(group))
			w.succeed()
			w.want("Success: run[b] Success")

			for _, set := range []string{"a!a", "*", "a,absent"} {
				w.saveTarget(entry.PutTargetV1{Name: "g", NodeSet: set, Targets: []fleet.Target{{Key: "tag-key", Values: []string{"role"}}}})
				w.runbook("ada", runOn(group))
				w.want("Failed: run[] Failed")
			}
		},
		"InstanceIds in lowercase": func(w *world) {
			w.runbook("ada", runOn("Targets: [{Key: instanceids, Values: [a]}]"))
			w.succeed()
			w.want("Success: run[a] Success")
		},
	})
}

func (w *world) saveTarget(req entry.PutTargetV1) {
	w.must(&entry.PutTarget{Authority: w.signed("ada", "PutTarget", req)})
}
