package definition

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/runbook"
)

// UpgradeClient is the remedy for an object that a newer release stored.
const UpgradeClient = "a newer release stored it: upgrade fleet on this machine"

// Unreadable describes a stored object that this release does not fully understand.
type Unreadable struct {
	Noun   string `json:"Noun"` // such as "role"
	Name   string `json:"Name"`
	Reason string `json:"Reason"`
}

// Warning returns the warning for an answer that continues without the object.
func (u *Unreadable) Warning() fleet.Warning {
	return fleet.Warning{
		Message: fmt.Sprintf("cannot read %s %s: %s", u.Noun, u.Name, u.Reason),
		Remedy:  UpgradeClient,
	}
}

// Err returns the error for a request that needs the object. Its cause is fleet.NewerObject.
func (u *Unreadable) Err() *fleet.Error {
	warning := u.Warning()

	// The kind is not Conflict, because callers retry that.
	return fleet.Errorf(fleet.Invalid, "%s", warning.Message).WithHint("%s", warning.Remedy).Because(fleet.NewerObject)
}

// Inspect returns nil if this release understands all of a stored version. If the version was
// read without its content, only its attributes are inspected.
//
// The leader ran its own Type.Check before it stored the version, and no release rejects what an
// earlier one stored. So any failure here means that a newer release wrote the version, whether
// it has a new field or a new value in a known field.
//
// Inspect is for clients. Replicated code must not call it.
func Inspect(typ string, v *fleet.DefinitionView) *Unreadable {
	t, err := ByName(typ)
	if err == nil && !v.Removed {
		err = t.checkStored(v)
	}
	if err == nil {
		return nil
	}

	return &Unreadable{Noun: Of(typ).Noun, Name: v.Name, Reason: err.Error()}
}

func (t Type) checkStored(v *fleet.DefinitionView) error {
	// Programs may store attributes of their own. Only the reserved prefix is left for new releases.
	for _, key := range slices.Sorted(maps.Keys(v.Attributes)) {
		if strings.HasPrefix(key, "fleet:") && key != fleet.OwnerAttribute {
			return fmt.Errorf("unknown attribute %.64q", key)
		}
	}

	// A parameter's content is an opaque value, so all of its fields are attributes.
	if t.Name == Parameter {
		return checkStoredParameterType(v.Attributes[ParameterType])
	}

	if pins := v.Attributes[runbook.PinnedAttribute]; t.Name == fleet.RunbookType && pins != "" {
		if err := wire.StrictJSON([]byte(pins), new(runbook.Pins)); err != nil {
			return fmt.Errorf("attribute %s: %w", runbook.PinnedAttribute, err)
		}
	}

	content := v.Bytes()
	if len(content) == 0 {
		return nil
	}
	return t.Check(v.Name, content, v.Attributes)
}

func checkStoredParameterType(typ string) error {
	switch typ {
	case "", TypeString, TypeStringList, TypeSecureString:
		return nil
	}
	return fmt.Errorf("unknown type %.40q", typ)
}
