package coverage

// When a window, an association or a runbook is stored, each document or runbook that it refers to
// is pinned: the version and digest are recorded. It keeps running that version after a newer one is
// stored, which its author may not expect. This file warns about such outdated pins.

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

// addPins adds pins for definitions of one type, under keys of the form "TYPE/REFERENCE".
// It returns the map that it has modified.
func addPins(to runbook.Pins, typ string, pinned map[string]fleet.DocumentPin) runbook.Pins {
	for reference, pin := range pinned {
		to[typ+"/"+reference] = pin
	}
	return to
}

// pinsOf returns the pins that are stored with a version of a runbook.
func pinsOf(book *fleet.DefinitionVersion) (pins runbook.Pins) {
	_ = json.Unmarshal([]byte(book.Attributes[runbook.PinnedAttribute]), &pins) // the attribute is absent if nothing is pinned
	return pins
}

// checkPins adds at most one warning to w: about its own outdated pins, or else about those of the
// first runbook in called that has any. called lists the runbooks that w starts.
func (s *Survey) checkPins(w *Work, pins runbook.Pins, called ...engine.Called) {
	if w.Stopped != "" {
		return // work that is stopped runs no version at all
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
		pin := pins[key]
		typ, reference, _ := strings.Cut(key, "/")
		name, selector := fleet.CutSelector(reference) // "deploy:3" has the selector "3"
		current, err := s.store.FindVersion(typ, name, selector)
		if err != nil {
			continue // there is no version to suggest instead
		}

		changed := current.Content.String() != pin.SHA256
		if !changed && typ == fleet.RunbookType {
			changed = s.nestedPinsDiffer(name, pin, current)
		}
		if changed {
			found = append(found, fmt.Sprintf("version %d of %s instead of %d", pin.Version, name, current.N))
		}
	}
	return found
}

// nestedPinsDiffer reports whether the pinned and the current version of a runbook have different
// pins of their own. In that case they run different documents, even if their text is identical.
func (s *Survey) nestedPinsDiffer(name string, pin fleet.DocumentPin, current *fleet.DefinitionVersion) bool {
	pinned, err := s.store.FindVersion(fleet.RunbookType, name, fmt.Sprint(pin.Version))
	return err == nil && !maps.Equal(pinsOf(pinned), pinsOf(current))
}
