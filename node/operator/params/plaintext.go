package params

// Every viewer can read a plaintext parameter, so what looks like a credential needs an explicit type.
// The type String is otherwise the default, and is not stored. For such a value it is, so that later
// versions need not state it again.

import (
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// SettleType adds the type String to a change's attributes, which must not be nil, or removes it. It
// refuses a new value that looks like a credential and has no type. newest is zero for a new parameter.
func SettleType(change *client.Change, newest *fleet.DefinitionView) error {
	stated := change.Attributes[definition.ParameterType]
	if stated != "" && stated != definition.TypeString {
		return nil
	}

	kind := folder.CredentialKind(change.Name, change.Content)
	statedEarlier := newest.Attributes[definition.ParameterType] == definition.TypeString
	switch {
	case kind == "":
		delete(change.Attributes, definition.ParameterType)
	case stated != "" || statedEarlier:
		change.Attributes[definition.ParameterType] = definition.TypeString
	case newest.SHA256 != fleet.Sum(change.Content).String():
		return fleet.Errorf(fleet.Invalid, "%s seems to contain %s, and every viewer could read it", change.Name, kind).
			Because(fleet.LooksLikeSecret).
			WithHint("encrypt it with: fleet param put %s --secret, which prompts or takes --file FILE; if it is not a secret, add --type String", change.Name)
	}
	return nil
}
