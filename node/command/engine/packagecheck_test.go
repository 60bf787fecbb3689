package engine

import (
	"bytes"
	"testing"

	"fleet/node/document"
	"fleet/raftfsm/entry"
)

func TestOlderHostsRejectAPackageCheck(t *testing.T) {
	for _, level := range []uint32{entry.Level7 - 1, entry.Level7} {
		w := newWorld(t)
		w.must(&entry.Features{Stamp: w.stamp(), Level: level})
		w.define("ada", "Document", "look", "schemaVersion: '2.2'\nparameters: {Check: {type: String}}\n"+
			"mainSteps: [{action: 'aws:configurePackage', name: a, inputs: {name: shop, action: Install}}]")
		w.runbook("ada", "{name: one, action: 'aws:runCommand', inputs: {DocumentName: look, InstanceIds: [a], Parameters: {Check: 'True'}}}")

		marked := bytes.Contains(w.command().Parameters, []byte(document.PackageCheckNeedsUpgrade))
		if marked != (level == entry.Level7) {
			t.Errorf("at level %d, marked is %t", level, marked)
		}
	}
}
