package apicall

// A denied request has not been resolved to hosts. This file does that for its audit record, so that a
// search by host finds it, however the request selected the host.

import (
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// hostFinder collects the hosts that a request is about. It ignores what is invalid or does not exist.
type hostFinder struct {
	view  state.View
	found map[fleet.NodeID]bool
}

// addDeniedHosts adds the hosts of a denied call to its record, or the first of them and their number.
func (c *Call) addDeniedHosts(a *fleet.Activity) {
	const stale = true
	store, err := c.voter.StateWriter.Read(c.Request.Context(), stale) // a caller whose access has ended has no Scope
	if err != nil {
		return
	}

	f := hostFinder{view: store.Snapshot().View, found: map[fleet.NodeID]bool{}}
	for _, h := range a.Hosts {
		f.found[h.ID] = true
	}
	f.addBody(c.Body)
	f.addAttempt(client.AttemptedHostsOf(c.Header))

	ids := slices.Sorted(maps.Keys(f.found))
	if len(ids) > entry.MaxLineHosts {
		a.Detail["HostCount"] = strconv.Itoa(len(ids))
		ids = ids[:entry.MaxLineHosts]
	}
	a.Hosts = raftfsm.AuditHosts(f.view, ids...)
}

// addBody adds the hosts of any request. Like namesOf, it decodes the union of their fields.
func (f hostFinder) addBody(body []byte) {
	var req struct {
		InstanceId, ResourceId, Host, CommandId string
		InstanceIds, Nodes                      []string
		Targets                                 []fleet.Target
	}
	_ = json.Unmarshal(body, &req) // an unparsable request has no hosts
	if command, err := entry.ParseSendCommand(body); err == nil {
		req.Targets = command.Targets // now with the packed IDs
	}

	f.addNames(slices.Concat([]string{req.InstanceId, req.ResourceId, req.Host}, req.InstanceIds, req.Nodes))
	selected, _ := f.view.Resolve(nil, req.Targets)
	f.addIDs(selected)
	if signal, err := entry.ParseSignal(body); err == nil && signal.Type == fleet.RolloutType {
		f.addRollout(signal)
	}

	// A request about a command or session concerns its hosts, unless it names some.
	if command := f.view.Command(fleet.CommandID(req.CommandId)); command != nil && len(f.found) == 0 {
		f.addIDs(command.Targets)
	}
}

func (f hostFinder) addRollout(signal *entry.SignalV1) {
	packed, _ := signal.Hosts() // ParseSignal has checked them
	w, err := window.ParseFor([]byte(signal.Content), packed)
	if err != nil {
		return
	}
	for i := range w.Tasks {
		for _, target := range window.TargetsOf(w, &w.Tasks[i]) {
			f.addIDs(target.InstanceIds)
		}
	}
}

// addAttempt adds the hosts of an operation that a client did not send, because it expected the denial.
func (f hostFinder) addAttempt(asked client.AttemptedHosts) {
	if len(asked.Sets) == 0 && len(asked.Labels) == 0 {
		return
	}

	named := hostFinder{view: f.view, found: map[fleet.NodeID]bool{}}
	for _, set := range asked.Sets {
		names, _ := nodeset.Expand(set, fleet.MaxHosts, nodeset.Fleet{Match: f.matchNames})
		named.addNames(names)
	}
	for _, n := range f.view.Nodes() {
		if (len(asked.Sets) == 0 || named.found[n.ID]) && fleet.HasLabels(n.Labels, asked.Labels) {
			f.found[n.ID] = true
		}
	}
}

func (f hostFinder) matchNames(pattern string) (names []string) {
	for _, n := range f.view.Nodes() {
		if matches, _ := path.Match(strings.ToLower(pattern), strings.ToLower(n.Name)); matches {
			names = append(names, n.Name)
		}
	}
	return names
}

// addNames adds hosts by their names or IDs.
func (f hostFinder) addNames(names []string) {
	for _, name := range names {
		if name == "" {
			continue
		}
		f.addIDs([]fleet.NodeID{fleet.NodeID(name)})
		for _, n := range f.view.NodesByName(name) {
			f.found[n.ID] = true
		}
	}
}

func (f hostFinder) addIDs(ids []fleet.NodeID) {
	for _, id := range ids {
		if f.view.Node(id) != nil {
			f.found[id] = true
		}
	}
}
