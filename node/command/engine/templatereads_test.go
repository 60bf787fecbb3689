package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A template builds a parameter's name below /db. Whatever runs it needs an owner who may read all of /db.
func TestTemplatesReadOnlyWithinOwnersRole(t *testing.T) {
	const (
		site = `{"schemaVersion": "2.2", "mainSteps": [{"action": "fleet:file", "name": "f",
			"inputs": {"path": "/f", "template": true, "content": "{{ param (print \"/db/\" .Name) }}"}}]}`
		step = "{name: s, action: 'aws:runCommand', inputs: {DocumentName: site, InstanceIds: [a]}}"
	)
	writeSite := task{Document: "site", FollowDocuments: true}

	setLevel := func(w *world, level uint32) {
		w.write(func(txn *state.Txn) { txn.SetFeatures(level, w.stamp()) })
	}
	prepare := func(w *world, level uint32, path string) {
		setLevel(w, level)
		w.define("ada", "Document", "site", site)
		w.role("web", fleet.AccessRole{Rules: []fleet.AccessRule{
			{Operations: []string{policy.SendCommand}, Labels: map[string]string{"role": "web"}},
			{Operations: []string{"GetSecrets"}, Paths: []string{path}},
			{Operations: []string{policy.DefineWindow, policy.DefineAssociation, policy.DefineRunbook, policy.SignalExecution}},
		}})
		w.operator("wes", "web")
	}

	// The warnings of "fleet status" come from the outlook.
	wantWarning := func(w *world, typ, name string) {
		d := w.view().Definition(typ, name)
		_, _, problem := Outlook(w.view(), d, d.Newest(), Input{Stamp: w.stamp()})
		testcheck.Error(w.t, problem, fleet.Denied, "/db/*")
	}

	scenarios(t, map[string]func(*world){
		"a window within the paths": func(w *world) {
			prepare(w, entry.Level7, "/db")
			w.put("wes", writeSite)
			w.tick(time.Hour)
			w.want("InProgress: t1[ab] InProgress")
		},
		"a window": func(w *world) {
			prepare(w, entry.Level7, "/web")
			w.put("wes", writeSite)
			wantWarning(w, fleet.WindowType, "w")
			w.tick(time.Hour)
			w.want("Failed: t1[] Failed", "/db/*")
		},
		"an association from before the upgrade": func(w *world) {
			prepare(w, entry.Level7-1, "/web")
			w.associate("wes", desired{Document: "site", FollowDocuments: true})
			w.pass()
			w.wantKept("a1 b1")

			setLevel(w, entry.Level7)
			w.wantKept("a! b!")
			wantWarning(w, fleet.AssociationType, "s")
		},
		"the starter of a runbook": func(w *world) {
			prepare(w, entry.Level7, "/web")
			w.runbook("wes", step)
			w.want("Failed: s[] Failed")

			// Voters of release 0.5.0 must derive the same record, so its text cannot change.
			const want = `step s: operator "wes" may not read /db/*: role web allows it only for parameters below /web; ` +
				"show your permissions with: fleet whoami"
			if got := w.execution().Reason; got != want {
				w.t.Errorf("got the reason %q, want %q", got, want)
			}
		},
		"the owner of a runbook": func(w *world) {
			prepare(w, entry.Level7, "/web")
			w.define("wes", fleet.RunbookType, "r", book(step))
			wantWarning(w, fleet.RunbookType, "r")
		},
	})
}
