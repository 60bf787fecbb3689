package document

// The input forEach repeats a resource step. Each item is a map of inputs that take precedence
// over the step's own, or a single value for its main input, such as a user's name. The items of a
// file step can be plain data instead; see itemdata.go.
//
// Only hosts expand the list, after Resolve. Voters see one step, as those of release 0.4.0 do, and
// a host of that release rejects the input. Voters must still see every secret, template and
// command of the step. So nothing is substituted into text, and an item cannot set any of those.

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"fleet/node/spec/actions"
)

const (
	inputForEach = "forEach"
	maxItems     = 256
)

// sharedFileInputs are the inputs of a file step that are the same for all items.
var sharedFileInputs = []string{"source", "template", "validate", "verify", "health", "reload", "restart"}

// Repeats reports whether a resource step has the input forEach.
func (s *Step) Repeats() bool {
	return actions.All[s.Action].Resource && s.Inputs[inputForEach] != nil
}

// Items returns a step for each item of the input forEach, or s itself if it does not repeat.
func (s *Step) Items() ([]*Step, error) {
	if !s.Repeats() {
		return []*Step{s}, nil
	}
	if err := s.checkItemsInput(); err != nil {
		return nil, fmt.Errorf("input items: %w", err)
	}
	list, err := s.itemList()
	if err != nil {
		return nil, fmt.Errorf("input forEach: %w", err)
	}

	items := make([]*Step, len(list))
	for i, value := range list {
		items[i], err = s.item(value)
		if err != nil {
			return nil, fmt.Errorf("input forEach: item %d: %w", i+1, err)
		}
	}

	if s.itemsAreData() {
		if err := s.checkDistinctPaths(items); err != nil {
			return nil, fmt.Errorf("input forEach: %w", err)
		}
		return items, nil
	}

	// With "name: ann" and "forEach: [bob]", the author expects ann to be managed too.
	main := s.mainInput()
	own := s.inputLine(main)
	usesOwn := slices.ContainsFunc(items, func(item *Step) bool { return item.inputLine(main) == own })
	if own != "" && len(items) > 0 && !usesOwn {
		return nil, fmt.Errorf("input forEach: every item replaces the input %s; add its value to the list", main)
	}
	return items, nil
}

// itemList returns the input forEach. The elements of a list parameter within it become items.
func (s *Step) itemList() (flat []any, _ error) {
	if s.Action == ActionPackage {
		return nil, errors.New("list the packages in the input name instead, which installs them together")
	}
	list, ok := s.Inputs[inputForEach].([]any)
	if !ok {
		return nil, errors.New(`expected a list; write a stored StringList as ["{{ssm:NAME}}"]`)
	}

	for _, value := range list {
		if inner, isList := value.([]any); isList {
			flat = append(flat, inner...)
		} else {
			flat = append(flat, value)
		}
	}
	if len(flat) > maxItems {
		return nil, fmt.Errorf("%d items exceed the limit of %d", len(flat), maxItems)
	}
	return flat, nil
}

func (s *Step) item(value any) (*Step, error) {
	inputsOf := s.inputsForItem
	if s.itemsAreData() {
		inputsOf = s.inputsForData
	}
	inputs, err := inputsOf(value)
	if err != nil {
		return nil, err
	}

	item := *s
	item.Item = forTemplate(value)
	item.Inputs = maps.Clone(s.Inputs)
	delete(item.Inputs, inputForEach)
	delete(item.Inputs, inputItems)
	maps.Copy(item.Inputs, inputs)
	return &item, nil
}

// inputsForItem returns the inputs that an item sets.
func (s *Step) inputsForItem(value any) (map[string]any, error) {
	inputs, isMap := value.(map[string]any)
	if !isMap {
		inputs = map[string]any{s.mainInput(): Spelled(value)}
	}
	for _, name := range slices.Sorted(maps.Keys(inputs)) {
		if err := s.checkItemInput(name); err != nil {
			return nil, err
		}
	}
	return inputs, nil
}

// mainInput returns the input that an item sets if it is not a map.
func (s *Step) mainInput() string {
	if s.Action == ActionLine {
		return "line"
	}
	return s.identityInput()
}

// checkItemInput returns why an item cannot set an input.
func (s *Step) checkItemInput(name string) error {
	action := actions.All[s.Action]
	rendersTemplate := s.Parameters != nil || isTrue(s.inputLine("template"))
	switch {
	case !slices.Contains(action.Inputs, name) && rendersTemplate:
		return fmt.Errorf("an item of %s has no input %.64q; to pass values to the template, set items: data", s.Action, name)
	case !slices.Contains(action.Inputs, name):
		return fmt.Errorf("an item of %s has no input %.64q", s.Action, name)
	case action.ChangesFiles() && slices.Contains(sharedFileInputs, name):
		return fmt.Errorf("%s applies to all items; set it beside forEach", name)
	case rendersTemplate && s.takesSecret(name):
		return fmt.Errorf("all items share one template; set %s beside forEach", name)
	}
	return nil
}

// knownItems is Items for lint. It returns nothing if the list is invalid or depends on a parameter.
func (s *Step) knownItems() []*Step {
	if s.itemsAreReferences() {
		return nil
	}
	items, _ := s.Items() // lintItems reports the error
	return items
}

// itemsAreReferences reports whether a parameter provides the list, or whole items of it.
func (s *Step) itemsAreReferences() bool {
	return s.Repeats() && isTemplate(s.inputLine(inputForEach))
}

// lintItems is lintInputs for a step that repeats.
func (s *Step) lintItems(warn warnFunc) {
	inputs := s.spot.key("inputs")
	if s.Action == ActionPort && s.Inputs["port"] == nil { // Bind requires it, and voters replay Bind
		warn(inputs, "the step will fail: %s requires the input port even with forEach; set it to one of the items", s.Action)
	}
	if s.itemsAreReferences() {
		return // Inspect checks the resolved step
	}

	items, err := s.Items()
	if err != nil {
		warn(inputs.key(inputForEach), "the step will fail: %v", err)
	}
	for _, item := range items {
		item.lintInputs(warn)
	}
}

// itemClaims returns the claims of all items.
func (s *Step) itemClaims(on []string) (all []Claim) {
	for _, item := range s.knownItems() {
		for _, claim := range item.claims(on) {
			claim.step = item
			all = append(all, claim)
		}
	}
	return all
}
