package folders

import (
	"maps"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// settleParameterType returns a parameter with the type that would be stored, as params.SettleType
// decides. It returns items of other types unchanged.
func settleParameterType(item *folder.Item, have *fleet.DefinitionView) (*folder.Item, error) {
	if item.Type != definition.Parameter || definitions.IsSecret(have.Attributes) { // the caller refuses to replace a secret
		return item, nil
	}

	settled := *item
	settled.Attributes = map[string]string{}
	maps.Copy(settled.Attributes, item.Attributes)
	if err := params.SettleType(&client.Change{Name: item.Name, Content: item.Content, Attributes: settled.Attributes}, have); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%s: %w", item.File, err).
			WithHint("remove it from the folder, and set it with: fleet param put %s --secret; "+
				"if it is not a secret, write it as {value: VALUE, type: String}", item.Name)
	}

	// Stating the default type is no reason for a new version, which would run associations again.
	untyped := maps.Clone(settled.Attributes)
	delete(untyped, definition.ParameterType)
	if settled.Attributes[definition.ParameterType] == definition.TypeString && definitions.Matches(have, item.Content, untyped) {
		settled.Attributes = untyped
	}
	return &settled, nil
}
