package folder

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"

	"fleet/node/fleet"
)

// Import converts files from elsewhere into definitions: output of the AWS CLI,
// .env, JSON, YAML and CSV. Several files may describe one parameter:
// describe-parameters has what get-parameters-by-path leaves out.
//
// Call File for each file, then Items once.
type Import struct {
	Prefix   string   // prepended to names without a leading slash, such as /app
	AsSecret []string // path.Match patterns; a parameter whose name or last path element matches is a SecureString

	// AsString imports the other parameters that look like credentials as Strings, instead of leaving them out.
	AsString bool

	// Existing are the definitions in the target folder. They supply what the
	// files do not state, such as descriptions and patterns.
	Existing []*Item

	// WithSecrets makes Items collect SecureStrings in Secrets instead of leaving them out.
	WithSecrets bool
	Secrets     []*Item // in plaintext and without a type: never write them to a folder

	// Claim, if set, is offered each file that holds one JSON or YAML object, as JSON. If it claims
	// a file, it converts the file itself, and passes the results to AddConverted.
	Claim func(source string, text []byte) (claimed bool, _ error)

	Left     []Note // what is not imported
	Warnings []Note
	Failed   []error

	items          map[string]*imported
	copies         map[any][]any // for each value, the values that contain a copy of it; see recordCopy
	mayHaveAliases bool          // the current file may contain YAML aliases
}

// Note is a remark for the user. It never contains a value.
type Note struct {
	Text string
	Next string // what to do about it; shared by notes of one kind

	About string // the definition, such as "window nightly", if Text does not name it
}

const nextFixInput = "correct it in the input and import again"

const nextAccount = "export the whole account, and import it with --account (docs/start/migrating.md)"

const nextDecrypt = `decrypt it with "sops decrypt" or Ansible, and import the result with --secrets --as-secret GLOB`

// maxEntries limits the variables of a .env file and the rows of a table.
const maxEntries = 100_000

// skip notes something that is not imported. next is what the user can do about it.
func (im *Import) skip(next, format string, args ...any) {
	im.Left = append(im.Left, Note{Text: fmt.Sprintf(format, args...), Next: next})
}

// warn is like skip, for something that the user should check.
func (im *Import) warn(next, format string, args ...any) {
	im.Warnings = append(im.Warnings, Note{Text: fmt.Sprintf(format, args...), Next: next})
}

// Items returns the imported definitions that belong in a folder, and completes
// the other results.
func (im *Import) Items() []*Item {
	im.markSecrets()
	im.markCopies()
	im.reportAWSSummary()

	existing := map[string]*Item{}
	for _, item := range im.Existing {
		existing[item.Key()] = item
	}

	im.withholdCredentials(existing)

	var items []*Item
	var secrets []*imported
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		n := im.items[key]
		im.dropUnusablePattern(n)

		// The folder supplies what the files omit, but never the value of a secret.
		n.onlyListed = !n.hasContent
		secretWithoutValue := n.secret && n.onlyListed
		if old := existing[key]; old != nil && !secretWithoutValue {
			n.inherit(&imported{Item: *old, hasContent: true, source: n.source})
			n.keepPause(old)
		}

		switch {
		case n.withheld: // already noted
		case n.Type == fleet.WindowType && n.fromAWS && LosesTasks(existing[key], &n.Item):
			im.skip("edit that file, or delete it and import again",
				"%s: the window %s, which would lose its tasks in %s", n.source, n.Name, existing[key].File)
		case n.Type == Parameter && !n.fromAWS && encryptedValue().Match(n.Content):
			im.skip(nextDecrypt, "%s: the value of %s is still encrypted by sops or Ansible Vault", n.source, n.Name)
		case n.secret && !im.WithSecrets:
			im.skip("import again with --secrets, which encrypts them and stores them in the fleet; export from AWS with --with-decryption",
				"%s: %s is a SecureString: secrets are not stored in folders", n.source, n.Name)
		case !n.hasContent:
			im.skip(fmt.Sprintf("import the output of %q in the same command", exportValues),
				"%s: %s has no value in this file", n.source, n.Name)
		case n.secret:
			secrets = append(secrets, n)
		default:
			items = append(items, &n.Item)
		}
	}

	im.collectSecrets(secrets)
	return items
}

// Names reports whether the files name the definition with an Item.Key, even if it is not imported.
func (im *Import) Names(key string) bool { return im.items[key] != nil }

// OnlyLists reports whether the files name a definition without its content. Call Items first.
func (im *Import) OnlyLists(key string) bool { return im.Names(key) && im.items[key].onlyListed }

// markSecrets applies AsSecret. A pattern that matches nothing is an error: after
// a typo the secret would end up in the folder.
func (im *Import) markSecrets() {
	for _, pattern := range im.AsSecret {
		found := false
		for _, n := range im.items {
			whole, _ := path.Match(pattern, n.Name) // a malformed pattern matches nothing
			last, _ := path.Match(pattern, path.Base(n.Name))
			if n.Type == Parameter && (whole || last) {
				n.secret = true
				found = true
			}
		}
		if !found {
			im.Failed = append(im.Failed, fmt.Errorf("--as-secret %q matches no imported parameter", pattern))
		}
	}
}

// dropUnusablePattern drops a pattern that fleet cannot enforce, so that the value is
// still imported. SSM's patterns are Java's, and fleet's are RE2.
func (im *Import) dropUnusablePattern(n *imported) {
	pattern := n.Attributes[AttributePattern]
	if pattern == "" {
		return
	}

	encrypted := n.secret && isCiphertext(n.Content)
	hasValueFromAWS := n.fromAWS && n.hasContent && !encrypted

	var why string
	allowed, err := regexp.Compile(pattern)
	switch {
	case err != nil:
		why = "RE2 does not support its syntax"
	case hasValueFromAWS && !allowed.Match(n.Content): // SSM accepted this value
		why = "the value does not match it under RE2"
	default:
		return
	}

	delete(n.Attributes, AttributePattern)
	im.skip("the value is kept; add a pattern in RE2 syntax, which has no look-around or backreferences",
		"%s: the pattern %.200s of %s: %s", n.source, pattern, n.Name, why)
}

// collectSecrets fills Secrets, and refuses values that are still encrypted.
func (im *Import) collectSecrets(secrets []*imported) {
	// A file in which every secret is ciphertext fails as a whole. In any other file, only the
	// encrypted values are skipped.
	hasPlaintext := map[string]bool{} // by file; every file with a secret has an entry
	for _, n := range secrets {
		hasPlaintext[n.source] = hasPlaintext[n.source] || !isCiphertext(n.Content)
	}
	for _, source := range slices.Sorted(maps.Keys(hasPlaintext)) {
		if !hasPlaintext[source] {
			im.Failed = append(im.Failed, fmt.Errorf("%s: its SecureStrings are still encrypted by AWS: export again with --with-decryption", source))
		}
	}

	for _, n := range secrets {
		switch {
		case !isCiphertext(n.Content):
			delete(n.Attributes, AttributeType)
			im.Secrets = append(im.Secrets, &n.Item)
		case hasPlaintext[n.source]:
			im.skip("export again with --with-decryption; if the ciphertext is the value, use: fleet param put NAME --secret",
				"%s: the value of %s is KMS ciphertext", n.source, n.Name)
		}
	}
}
