package folder

// This file keeps an import from writing credentials to a folder, which users commit.

import (
	"maps"
	"slices"
)

// withholdCredentials leaves out the parameters that seem to contain a credential, and their copies,
// unless the user has given them a type. AWS exports every parameter with a type, so String there does not count.
func (im *Import) withholdCredentials(existing map[string]*Item) {
	seen := map[any]bool{}
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		n := im.items[key]
		kind := credentialKind(&n.Item)
		isPlain := n.Type == Parameter && n.hasContent && !n.secret && !encryptedValue().Match(n.Content)
		if kind == "" || !isPlain || n.Attributes[AttributeType] != "" {
			continue
		}

		old := existing[key]
		if im.AsString || (old != nil && old.Attributes[AttributeType] == plainString) {
			n.set(AttributeType, plainString)
			n.hasType = true
			continue
		}

		next := "import again with --secrets --as-secret " + n.Name + "; if it is not a secret, add --type String instead"
		for _, item := range im.copiesOf(n.Name, seen) {
			item.withheld = !item.secret
			if item == n {
				im.skip(next, "%s: %s seems to contain %s", n.source, n.Name, kind)
			} else if item.withheld {
				im.skip(next, "%s: %s contains %s", item.source, item.Name, n.Name)
			}
		}
	}
}

// WarnOfCredentials adds a warning for each document or other definition that seems to hold a credential.
// Unlike a parameter, it cannot be imported as a secret.
func (im *Import) WarnOfCredentials(items []*Item) {
	for _, item := range items {
		if kind := credentialKind(item); kind != "" && item.Type != Parameter {
			im.warn(`before you commit the folder, store it with "fleet param put NAME --secret" and refer to it as {{ssm:NAME}}`,
				"%s seems to contain %s, and the folder holds it in plaintext", item.Name, kind)
		}
	}
}
