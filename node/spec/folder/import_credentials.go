package folder

// This file keeps an import from writing credentials to a folder, which users commit.

import (
	"maps"
	"slices"
)

// withholdCredentials leaves out the parameters that seem to contain a credential, and their copies,
// unless the user has given them a type. AWS exports every parameter with a type, so String there does not count.
func (im *Import) withholdCredentials(existing map[string]*Item) {
	var found []*imported
	next := "import again with --secrets"
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		n := im.items[key]
		isPlain := n.Type == Parameter && n.hasContent && !n.secret && !encryptedValue().Match(n.Content)
		if !isPlain || n.Attributes[AttributeType] != "" || CredentialKind(n.Name, n.Content) == "" {
			continue
		}

		old := existing[key]
		if im.AsString || (old != nil && old.Attributes[AttributeType] == plainString) {
			n.set(AttributeType, plainString)
			n.hasType = true
			continue
		}
		found = append(found, n)
		next += " --as-secret " + n.Name
	}

	// One remedy covers them all, because each import reads the whole input again.
	next += "; omit those that are not secrets, and add --type String to write them to the folder"
	seen := map[any]bool{}
	for _, n := range found {
		for _, item := range im.copiesOf(n.Name, seen) {
			item.withheld = !item.secret
			if item == n {
				im.skip(next, "%s: %s seems to contain %s", n.source, n.Name, CredentialKind(n.Name, n.Content))
			} else if item.withheld {
				im.skip(next, "%s: %s contains %s", item.source, item.Name, n.Name)
			}
		}
	}
}

// WithoutCredentials leaves out each document or other definition that contains a private key or an access
// token. Unlike a parameter, it cannot be imported as a secret.
func (im *Import) WithoutCredentials(items []*Item) []*Item {
	return slices.DeleteFunc(items, func(item *Item) bool {
		hasCredential := HasPrivateKey(string(item.Content)) || accessToken().Match(item.Content)
		if !hasCredential || item.Type == Parameter || im.AsString {
			return false
		}
		im.skip(`store the secret with "fleet param put NAME --secret", and replace it in the input with {{ssm:NAME}}; `+
			"if it is not a secret, add --type String", "%s seems to contain %s", item.Name, CredentialKind("", item.Content))
		return true
	})
}
