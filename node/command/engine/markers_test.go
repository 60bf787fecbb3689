package engine

import (
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestStoredWorkCannotSetHostMarkers(t *testing.T) {
	for _, marker := range []string{document.DryRunOnly, document.Hooks, document.PackageCheckNeedsUpgrade, document.Needs} {
		w := newWorld(t)
		w.define("ada", "Document", "outer", "schemaVersion: '2.2'\nmainSteps: [{action: 'aws:runDocument', name: a, inputs: "+
			"{documentType: SSMDocument, documentPath: AWS-RunShellScript, documentParameters: {commands: x, "+marker+": x}}}]")
		owner := w.view().Owner("ada", w.stamp())

		for name, a := range map[string]desired{
			"script": {Script: "true", Parameters: map[string][]string{marker: {"x"}}},
			"nested": {Document: "outer", FollowDocuments: true},
		} {
			t.Run(marker+"/"+name, func(t *testing.T) {
				testcheck.Error(t, CheckAssociation(w.view(), complete(a), owner), fleet.Invalid, "has no parameter")
			})
		}
	}
}
