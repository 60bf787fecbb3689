package raftfsm

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// install is command n, a patch installation on all permitted hosts.
func (w *world) install(n int, part *fleet.PatchRunPart) *entry.SendCommand {
	return w.send(n, func(r *entry.SendCommandV1) {
		r.DocumentName = "AWS-RunPatchBaseline"
		r.Parameters = map[string][]string{"Operation": {fleet.PatchInstall}}
		r.PatchRun = part
	})
}

func partOfRun(first int) *fleet.PatchRunPart {
	return &fleet.PatchRunPart{Run: fleet.CommandID(uuid(first))}
}

func TestPatchRunNeedsItsLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	w.refused(w.install(1, &fleet.PatchRunPart{}), fleet.Conflict)

	null := w.install(2, nil)
	request := bytes.Replace(null.Request, []byte("{"), []byte(`{"PatchRun":null,`), 1)
	null.Authority = w.authority("SendCommand", uuid(2), json.RawMessage(request))
	w.refused(null, fleet.Conflict)

	w.level()
	w.must(w.install(1, &fleet.PatchRunPart{}))
}

// A patch command may claim only hosts that its sender can reach, and may link only to the first
// command of the sender's own run.
func TestPatchRunClaims(t *testing.T) {
	web, db := []fleet.NodeID{nodeID(otherWebHost)}, []fleet.NodeID{nodeID(dbHost)}
	w := teams(t)
	w.must(w.as("wes", w.install(1, &fleet.PatchRunPart{Canaries: true, Later: web})))
	w.must(w.as("wes", w.install(2, partOfRun(1))))
	w.must(w.as("wes", w.sendTo(3, webHost)))
	w.must(w.as("dee", w.install(4, &fleet.PatchRunPart{Offline: db})))

	for name, c := range map[string]struct {
		part *fleet.PatchRunPart
		want fleet.Kind
	}{
		"another team's later host":   {&fleet.PatchRunPart{Later: db}, fleet.Denied},
		"another team's offline host": {&fleet.PatchRunPart{Later: web, Offline: db}, fleet.Denied},
		"a link to a link":            {partOfRun(2), fleet.Denied},
		"a link to a script":          {partOfRun(3), fleet.Denied},
		"another operator's run":      {partOfRun(4), fleet.Denied},
		"an unknown run":              {partOfRun(5), fleet.Denied},
		"an invalid run":              {&fleet.PatchRunPart{Run: "x"}, fleet.Invalid},
		"an invalid host":             {&fleet.PatchRunPart{Later: []fleet.NodeID{"x"}}, fleet.Invalid},
		"too many hosts":              {&fleet.PatchRunPart{Later: slices.Repeat(web, entry.MaxPatchRunHosts), Offline: web}, fleet.Invalid},
		"hosts in a later command":    {&fleet.PatchRunPart{Run: partOfRun(1).Run, Later: db}, fleet.Invalid},
	} {
		if err := w.apply(w.as("wes", w.install(9, c.part))).Err; fleet.KindOf(err) != c.want {
			t.Errorf("%s: got %v, want an error of kind %s", name, err, c.want)
		}
	}

	script := w.send(10, func(r *entry.SendCommandV1) { r.PatchRun = &fleet.PatchRunPart{} })
	w.refused(script, fleet.Invalid)
}

// A command's part in a patch run survives a snapshot and cannot be altered.
func TestPatchRunInBackups(t *testing.T) {
	w := teams(t)
	parts := []*fleet.PatchRunPart{nil, {Canaries: true, Later: []fleet.NodeID{nodeID(otherWebHost)}}, partOfRun(1), {}}
	for n, part := range parts {
		w.must(w.as("wes", w.install(n, part)))
	}
	w.must(&entry.CancelCommand{Authority: w.authority("CancelCommand", "", entry.CancelCommandV1{CommandId: uuid(2)})})

	restored, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	for n, part := range parts {
		id := fleet.CommandID(uuid(n))
		if got := restored.Store().Command(id).PatchRun; !reflect.DeepEqual(got, part) {
			t.Errorf("command %d was restored with %+v, want %+v", n, got, part)
		}
	}

	_, err = restore(rewrite(t, snapshotOf(t, w.fsm), edit(t, tableCommands, func(c *fleet.Command) bool {
		c.PatchRun = &fleet.PatchRunPart{Later: []fleet.NodeID{nodeID(dbHost)}}
		return true
	})))
	testcheck.Error(t, err, fleet.Corrupt, "command")
}
