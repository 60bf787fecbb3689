package engine

import (
	"testing"

	"fleet/node/document"
)

// Voters of the previous release add the marker, so these must too.
func TestPackageCheckIsMarked(t *testing.T) {
	w := newWorld(t)
	w.define("ada", "Document", "look", "schemaVersion: '2.2'\nparameters: {Check: {type: String}}\n"+
		"mainSteps: [{action: 'aws:configurePackage', name: a, inputs: {name: shop, action: Install}}]")

	w.runbook("ada", "{name: one, action: 'aws:runCommand', inputs: {DocumentName: look, InstanceIds: [a], Parameters: {Check: 'True'}}}")

	w.wantParameters(document.PackageCheckNeedsUpgrade)
}
