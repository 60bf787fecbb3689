package commandbuild

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// SSM's guide, "About the AWS-RunPatchBaselineWithHooks SSM document": it wraps AWS-RunPatchBaseline,
// and uses the default baseline of a host without a patch group.
func TestPatchWrappersUseStoredBaselines(t *testing.T) {
	baseline := fleet.DefinitionView{Name: "ours", Version: 1}
	baseline.SetBytes([]byte(`{"OperatingSystem": "DEBIAN", "DefaultBaseline": true, "RejectedPatches": ["nginx"]}`))

	for _, name := range []string{"AWS-RunPatchBaselineWithHooks", "AWS-RunPatchBaselineAssociation"} {
		for _, operation := range []string{fleet.PatchScan, fleet.PatchInstall} {
			req := &ssm.SendCommandRequest{Parameters: map[string][]string{"Operation": {operation}}}
			d, err := Document(nil, name, req)
			testcheck.NoError(t, err)
			testcheck.NoError(t, Baselines(req, []fleet.DefinitionView{baseline}, nil))

			installs, err := Installs(d, req.Parameters)
			testcheck.NoError(t, err)
			if installs != (operation == fleet.PatchInstall) {
				t.Errorf("%s %s: installs is %t", name, operation, installs)
			}

			steps, err := definition.PatchSteps(d, req.Parameters)
			testcheck.NoError(t, err)
			for _, step := range steps {
				if !strings.Contains(fmt.Sprint(step.Inputs["baselines"]), "nginx") {
					t.Errorf("%s %s: a step lacks the baseline", name, operation)
				}
			}
		}
	}
}
