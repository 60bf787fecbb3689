package runbooks

import (
	"encoding/json"
	"fmt"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

// PinsOf returns the pins of a stored version.
func PinsOf(v *fleet.DefinitionView) (pins runbook.Pins, err error) {
	if text := v.Attributes[runbook.PinnedAttribute]; text != "" {
		if err := json.Unmarshal([]byte(text), &pins); err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "cannot read the pins of runbook %s: %w", v.Name, err)
		}
	}
	return pins, nil
}

// pin returns the current versions of what the named runbook refers to, and a problem for each
// reference to something that does not exist.
func pin(store commandbuild.Store, name string, rb *runbook.Runbook) (pins runbook.Pins, missing []document.Problem, _ error) {
	pins = runbook.Pins{}
	for _, ref := range rb.References() {
		asked := document.NameOf(ref.Name)
		if ref.Type == fleet.RunbookType && asked == name {
			continue // do not pin a self-reference, because the pin would change with every put
		}

		err := pinReference(store, pins, ref.Type, asked)
		if kind := fleet.KindOf(err); kind == fleet.NotFound || kind == fleet.Invalid {
			text := err.Error()
			if !definition.BuiltIn(asked) {
				text += fmt.Sprintf("; store it first with: %s put", definitions.Command(ref.Type))
			}
			missing = append(missing, document.Problem{Line: ref.Line, Text: text})
		} else if err != nil {
			return nil, nil, err
		}
	}
	return pins, missing, nil
}

// pinReference adds a stored document or runbook to pins. A built-in document only has to exist.
func pinReference(store commandbuild.Store, pins runbook.Pins, typ, name string) error {
	if typ != fleet.RunbookType && definition.BuiltIn(name) {
		_, err := commandbuild.BuiltInDocument(name)
		return err
	}

	v, err := store.Find(typ, name)
	if err != nil {
		return err
	}
	pins[typ+"/"+name] = fleet.DocumentPin{Version: v.Version, SHA256: v.SHA256}
	pinNested(store, pins, v)
	return nil
}

// pinNested adds the stored documents that a document runs by a fixed name. It ignores those that
// cannot be read, because a precondition may skip their step.
func pinNested(store commandbuild.Store, pins runbook.Pins, v *fleet.DefinitionView) {
	d, err := document.Parse(v.Bytes())
	if err != nil {
		return // it is a runbook, which has its own pins
	}

	for _, s := range d.Steps {
		kind, _ := s.Inputs["documentType"].(string)
		if s.Action != document.ActionDocument || !strings.EqualFold(kind, "SSMDocument") {
			continue
		}
		path, _ := s.Inputs["documentPath"].(string)
		name := document.NameOf(path)
		if strings.Contains(name, "{{") || definition.BuiltIn(name) {
			continue
		}
		if _, pinned := pins["Document/"+name]; pinned {
			continue // this also ends a cycle of documents
		}

		if nested, err := store.Find("Document", name); err == nil {
			pins["Document/"+name] = fleet.DocumentPin{Version: nested.Version, SHA256: nested.SHA256}
			pinNested(store, pins, nested)
		}
	}
}
