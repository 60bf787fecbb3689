package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
)

// A template builds a parameter's name below /db. Whatever runs it needs an owner who may read all of /db.
func TestTemplatesReadOnlyWithinOwnersRole(t *testing.T) {
	const (
		site = `{"schemaVersion": "2.2", "mainSteps": [{"action": "fleet:file", "name": "f",
			"inputs": {"path": "/f", "template": true, "content": "{{ param (print \"/db/\" .Name) }}"}}]}`
		step = "{name: s, action: 'aws:runCommand', inputs: {DocumentName: site, InstanceIds: [a]}}"
	)
	writeSite := task{Document: "site", FollowDocuments: true}

	setPath := func(w *world, path string) {
		w.role("web", fleet.AccessRole{Rules: []fleet.AccessRule{
			{Operations: []string{policy.SendCommand}, Labels: map[string]string{"role": "web"}},
			{Operations: []string{"GetSecrets"}, Paths: []string{path}},
			{Operations: []string{policy.DefineWindow, policy.DefineAssociation, policy.DefineRunbook, policy.SignalExecution}},
		}})
	}
	prepare := func(w *world, path string) {
		w.define("ada", "Document", "site", site)
		setPath(w, path)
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
			prepare(w, "/db")
			w.put("wes", writeSite)
			w.tick(time.Hour)
			w.want("InProgress: t1[ab] InProgress")
		},
		"a window": func(w *world) {
			prepare(w, "/web")
			w.put("wes", writeSite)
			wantWarning(w, fleet.WindowType, "w")
			w.tick(time.Hour)
			w.want("Failed: t1[] Failed", "/db/*")
		},
		"an active association whose owner loses the path": func(w *world) {
			prepare(w, "/db")
			w.associate("wes", desired{Document: "site", FollowDocuments: true})
			w.pass()
			w.wantKept("a1 b1")

			setPath(w, "/web")
			w.wantKept("a! b!")
			wantWarning(w, fleet.AssociationType, "s")
		},
		"the starter of a runbook": func(w *world) {
			prepare(w, "/web")
			w.runbook("wes", step)
			w.want("Failed: s[] Failed")

			// Voters of the previous release must derive the same record, so its text cannot change.
			const want = `step s: operator "wes" may not read /db/*: role web allows it only for parameters below /web; ` +
				"show your permissions with: fleet whoami"
			if got := w.execution().Reason; got != want {
				w.t.Errorf("got the reason %q, want %q", got, want)
			}
		},
		"the owner of a runbook": func(w *world) {
			prepare(w, "/web")
			w.define("wes", fleet.RunbookType, "r", book(step))
			wantWarning(w, fleet.RunbookType, "r")
		},
	})
}
