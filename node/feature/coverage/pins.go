package coverage

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/node/spec/warning"
)

func addPins(to runbook.Pins, typ string, pinned map[string]fleet.DocumentPin) runbook.Pins {
	for reference, pin := range pinned {
		to[typ+"/"+reference] = pin
	}
	return to
}

func pinsOf(book *fleet.DefinitionVersion) (pins runbook.Pins) {
	_ = json.Unmarshal([]byte(book.Attributes[runbook.PinnedAttribute]), &pins) // the attribute is absent if nothing is pinned
	return pins
}

// checkPins warns about outdated pins of work, or else of a runbook that it starts.
func (s *Survey) checkPins(w *Work, pins runbook.Pins, called ...engine.Called) {
	if w.Stopped != "" {
		return
	}
	if found := s.describeOutdatedPins(pins); found != nil {
		w.warn(warning.PinOutdated.With(w.Noun, w.Name, fleet.FewOf(found)))
		return
	}
	for _, book := range called {
		if found := s.describeOutdatedPins(pinsOf(book.Version)); found != nil {
			w.warn(warning.NestedPinOutdated.With(w.Noun, w.Name, fleet.FewOf(found), book.Name))
			return
		}
	}
}

// describeOutdatedPins describes the references that now resolve to other content than they are pinned to.
func (s *Survey) describeOutdatedPins(pins runbook.Pins) (found []string) {
	for _, key := range slices.Sorted(maps.Keys(pins)) {
		typ, reference, _ := strings.Cut(key, "/")
		name, selector := fleet.CutSelector(reference)
		now, err := s.store.FindVersion(typ, name, selector)
		if err != nil {
			continue
		}

		changed := now.Content.String() != pins[key].SHA256
		if !changed && typ == fleet.RunbookType {
			// A new version of a runbook can differ only in its own pins.
			changed = s.repinned(name, pins[key], now)
		}
		if changed {
			found = append(found, fmt.Sprintf("version %d of %s instead of %d", pins[key].Version, name, now.N))
		}
	}
	return found
}

func (s *Survey) repinned(book string, pin fleet.DocumentPin, now *fleet.DefinitionVersion) bool {
	old, err := s.store.FindVersion(fleet.RunbookType, book, fmt.Sprint(pin.Version))
	return err == nil && !maps.Equal(pinsOf(old), pinsOf(now))
}
