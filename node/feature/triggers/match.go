package triggers

// Which trigger an event matches, and the parameters that it gives.

import (
	"bytes"
	"cmp"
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

func newSubject(e events.Event) (*subject, error) {
	if e.DetailType == events.TypeAudit { // drop the client's address, which other voters cannot verify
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
	run.Queues = s.Record.Action == "DefineParameter"
	run.Parameters, run.Problem = s.parameters(a.triggers[i].Parameters)
	return run
}

// parameters evaluates a trigger's parameters against the event. A selector that matches
// nothing is an error, because falling back to the parameter's default could target the wrong
// hosts.
func (s *subject) parameters(given map[string][]string) (map[string]runbook.Value, error) {
	var event map[string]any
	decoder := json.NewDecoder(bytes.NewReader(s.json))
	decoder.UseNumber()
	if err := decoder.Decode(&event); err != nil {
		return nil, err
	}

	// trusted is the event without the details that a host could have chosen.
	detail, _ := event["detail"].(map[string]any)
	detail = maps.Clone(detail)
	maps.DeleteFunc(detail, func(key string, _ any) bool { return !slices.Contains(runbook.FleetKeys, key) })
	trusted := maps.Clone(event)
	trusted["detail"] = detail

	all := map[string]runbook.Value{}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		texts := []string{}
		origin := fleet.FromPerson
		for _, item := range given[name] {
			if !strings.HasPrefix(item, "$.") {
				texts = append(texts, item)
				continue
			}

			found, err := runbook.Select(item, event)
			if err != nil {
				return nil, fmt.Errorf("parameter %s is not in the event: %w", name, err)
			}
			texts = append(texts, runbook.Value{Data: found}.Texts()...)

			// A parameter has the origin of its least trusted item.
			origin = cmp.Or(origin, fleet.FromFleet)
			if same, err := runbook.Select(item, trusted); err != nil || !reflect.DeepEqual(same, found) {
				origin = fleet.FromHost
			}
		}
		maps.Copy(all, runbook.Given(map[string][]string{name: texts}, origin))
	}
	return all, nil
}
