package devfleet

import (
	"slices"
	"testing"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// A Go program that names no baseline gets the stored ones.
func TestSendCommandBindsBaselines(t *testing.T) {
	must := func(err error) {
		t.Helper()
		testcheck.NoError(t, err)
	}
	c, err := client.Open(t.Context(), startFleet(t, 2, 1).Credential(), client.Options{})
	must(err)
	defer c.Close()
	var nodes fleet.DescribeNodesResult
	must(c.Call(t.Context(), "DescribeNodes", nil, &nodes))
	web, other := string(nodes.Nodes[0].InstanceId), string(nodes.Nodes[1].InstanceId)
	join := func(id string) {
		must(c.Call(t.Context(), "AddTagsToResource", ssm.AddTagsToResourceRequest{
			ResourceType: "ManagedInstance", ResourceId: id, Tags: []ssm.Tag{{Key: "PatchGroup", Value: "web"}},
		}, nil))
	}
	join(web)
	content, _, _ := document.Builtin(definition.PatchDocument)
	req := &ssm.SendCommandRequest{
		DocumentName: definition.PatchDocument, DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Parameters: map[string][]string{"Operation": {"Scan"}, "BaselineOverride": {""}},
		RunAs:      "no-such-user", // so that no package manager runs
	}
	carries := func(key, value string, want ...string) {
		t.Helper()
		req.Targets = []ssm.Target{{Key: key, Values: []string{value}}}
		var sent ssm.SendCommandResult
		must(c.Call(t.Context(), "SendCommand", req, &sent))
		if got := sent.Command.Parameters["Baselines"]; !slices.Equal(got, want) {
			t.Errorf("%s=%s: baselines %q, want %q", key, value, got, want)
		}
	}
	carries("InstanceIds", "*")

	const baseline = "OperatingSystem: DEBIAN\nPatchGroups: [web]\nApprovedPatches: [openssl]\n"
	_, err = c.Define(t.Context(), "Baseline", []client.Change{{DefineItem: fleet.DefineItem{Name: "web"}, Content: []byte(baseline)}})
	must(err)
	entry := "web:1\n" + web + "\n" + baseline
	carries("tag:PatchGroup", "web", entry)
	carries("tag-key", "PatchGroup", entry)
	carries("InstanceIds", web, entry)
	carries("InstanceIds", other)
	carries("InstanceIds", "*", entry)

	// An older client reruns a command by copying its parameters. The copied baselines are stale
	// once another host has joined the patch group, so the request must be rejected.
	join(other)
	req.Parameters["Baselines"] = []string{entry}
	if err := c.Call(t.Context(), "SendCommand", req, nil); fleet.KindOf(err) != fleet.Conflict {
		t.Errorf("outdated baselines: %v, want a conflict", err)
	}
	carries("InstanceIds", web, entry)

	// A version suffix must not bypass the checks that match on the document name.
	req.DocumentName += ":1"
	if err := c.Call(t.Context(), "SendCommand", req, nil); fleet.KindOf(err) != fleet.NotFound {
		t.Errorf("%s: %v, want not found", req.DocumentName, err)
	}
}
