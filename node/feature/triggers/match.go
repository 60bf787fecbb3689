package triggers

// A trigger starts a runbook when an event matches its pattern. This file finds the trigger that
// matches an event, and fills in the runbook's parameters from that event.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/eventpattern"
	"fleet/node/spec/runbook"
)

// subject is an event as triggers see it.
type subject struct {
	events.Event
	json    []byte
	decoded map[string]any // the event in the generic form that patterns match against
}

// newSubject prepares an event for matching.
func newSubject(e events.Event) (*subject, error) {
	// Several voters must confirm an event, but only one of them saw the client's address. Remove it
	// from the record, the summary and the details. Those belong to the caller, so change copies.
	if e.DetailType == events.TypeAudit {
		r := *e.Record
		r.Address = ""
		e.Detail = maps.Clone(e.Detail)
		e.Detail["record"] = &r
		e.Detail[fleet.EventSummary] = r.Action + " " + r.Target
		delete(e.Detail, "source-ip")
	}

	text, err := json.Marshal(&e.Event)
	if err != nil {
		return nil, err
	}
	s := &subject{Event: e, json: text}
	return s, json.Unmarshal(text, &s.decoded)
}

// match returns the run that an event asks for, or nil. The first trigger that matches decides.
func (a *armed) match(s *subject) *engine.Triggered {
	i := slices.IndexFunc(a.patterns, func(p *eventpattern.Pattern) bool { return p.Matches(s.decoded) })
	predatesRunbook := s.Record.Index <= a.version.Index
	if i < 0 || predatesRunbook {
		return nil
	}

	run := &engine.Triggered{Runbook: a.name, Event: s.ID, Number: i + 1, Stamp: timeOf(s.Record).UnixNano()}

	// A run that is in progress normally makes another with the same parameters unnecessary. But it may
	// have read a stored parameter before that changed, so such an event waits for a run of its own.
	run.Queues = s.Record.Action == "DefineParameter"

	run.Parameters, run.Problem = s.parameters(a.triggers[i].Parameters)
	return run
}

// parameters evaluates a trigger's parameters against the event. Each item of a parameter is either
// literal text, or a selector such as "$.detail.instance-id". A selector that matches nothing is an
// error, because falling back to the parameter's default could target the wrong hosts.
func (s *subject) parameters(given map[string][]string) (map[string]runbook.Value, error) {
	// Decode the event again, because s.decoded has numbers as float64, which can lose digits.
	var event map[string]any
	decoder := json.NewDecoder(bytes.NewReader(s.json))
	decoder.UseNumber()
	if err := decoder.Decode(&event); err != nil {
		return nil, err
	}
	trusted := withoutHostDetails(event)

	all := map[string]runbook.Value{}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		texts, origin, err := evaluateItems(given[name], event, trusted)
		if err != nil {
			return nil, fmt.Errorf("parameter %s is not in the event: %w", name, err)
		}
		parameter := map[string][]string{name: texts}
		maps.Copy(all, runbook.Given(parameter, origin))
	}
	return all, nil
}

// withoutHostDetails returns a copy of an event without the details that a host could have chosen.
func withoutHostDetails(event map[string]any) map[string]any {
	detail, _ := event["detail"].(map[string]any)
	detail = maps.Clone(detail)
	maps.DeleteFunc(detail, func(key string, _ any) bool { return !slices.Contains(runbook.FleetKeys, key) })

	trusted := maps.Clone(event)
	trusted["detail"] = detail
	return trusted
}

// evaluateItems returns the texts of one parameter, and the origin of its least trusted item. The
// origin limits what a runbook may do with the value: one from a host cannot select hosts, for
// example. trusted is the result of withoutHostDetails.
func evaluateItems(items []string, event, trusted map[string]any) ([]string, fleet.Origin, error) {
	texts := []string{}
	origin := fleet.FromPerson // the runbook's author wrote the literal items
	for _, item := range items {
		if !strings.HasPrefix(item, "$.") {
			texts = append(texts, item)
			continue
		}

		found, err := runbook.Select(item, event)
		if err != nil {
			return nil, origin, err
		}
		texts = append(texts, runbook.Value{Data: found}.Texts()...)

		// If the selector has another result without the host's details, it has selected some of them.
		foundInTrusted, err := runbook.Select(item, trusted)
		if err != nil || !reflect.DeepEqual(foundInTrusted, found) {
			origin = fleet.FromHost
		} else if origin != fleet.FromHost {
			origin = fleet.FromFleet
		}
	}
	return texts, origin, nil
}
