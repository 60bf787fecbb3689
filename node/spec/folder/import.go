package folder

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
)

// Import converts files from elsewhere into definitions: output of the AWS CLI,
// .env, JSON, YAML and CSV. Several files may describe one parameter:
// describe-parameters has what get-parameters-by-path leaves out.
//
// Call File for each file, then Items once.
type Import struct {
	Prefix   string   // prepended to names without a leading slash, such as /app
	AsSecret []string // path.Match patterns; a parameter whose name or last path element matches is a SecureString

	// Existing are the definitions in the target folder. They supply what the
	// files do not state, such as descriptions and patterns.
	Existing []*Item

	// WithSecrets makes Items collect SecureStrings in Secrets instead of leaving them out.
	WithSecrets bool
	Secrets     []*Item // in plaintext and without a type: never write them to a folder

	Left     []Note // what is not imported
	Warnings []Note
	Failed   []error

	items          map[string]*imported
	copies         map[any][]any // for each value, the values that contain a copy of it; see link
	mayHaveAliases bool          // the current file may contain YAML aliases
}

// Note is a remark for the user. It never contains a value.
type Note struct {
	Text string
	Next string // what to do about it; shared by notes of one kind
}

const nextFixInput = "correct it in the input and import again"

const nextDecrypt = `decrypt it with "sops decrypt" or Ansible, and import the result with --secrets --as-secret GLOB`

// maxEntries limits the variables of a .env file and the rows of a table.
const maxEntries = 100_000

// imported is a definition of which some parts may still be unknown.
type imported struct {
	Item
	version   string
	described string // the version that the description and pattern came from; set even if both are empty
	source    string
	known     bool // the content is known
	typed     bool // the source states the type
	secret    bool
	fromAWS   bool
}

// validName matches a parameter path with the characters that SSM allows.
var validName = lazyregexp.New(`^(/[a-zA-Z0-9_.-]+)+$`)

// maxName is the length of the longest name, as in SSM.
const maxName = 1011

// envFile matches the start of a .env file. It is needed because parseEnv also accepts NAME:
// VALUE, and would misread invalid YAML.
var envFile = lazyregexp.New(`^(\s*(#.*)?\n)*\s*(export\s+)?[\w.-]+\s*=`)

func (im *Import) skip(next, format string, args ...any) {
	im.Left = append(im.Left, Note{fmt.Sprintf(format, args...), next})
}

func (im *Import) warn(next, format string, args ...any) {
	im.Warnings = append(im.Warnings, Note{fmt.Sprintf(format, args...), next})
}

// add merges what a file says about a definition with what earlier files said.
func (im *Import) add(source string, n *imported) {
	if im.items == nil {
		im.items = map[string]*imported{}
	}
	n.source = source
	o := im.items[n.Key()]
	if o == nil {
		im.items[n.Key()] = n
		return
	}

	// From here on, n is the newer of the two, whichever file came first.
	if newer(o.version, n.version) {
		o, n = n, o
	}
	switch differs := o.known && n.known && !bytes.Equal(o.Content, n.Content); {
	case differs && n.version == o.version:
		im.Failed = append(im.Failed, fmt.Errorf("%s: %s has a different value in %s", n.source, n.Name, o.source))
	case differs && o.version == "":
		im.skip("remove it from one of the files", "%s: the value of %s, because %s has a different one", o.source, n.Name, n.source)
	}

	n.inherit(o)
	n.secret = n.secret || o.secret
	im.items[n.Key()] = n
}

// inherit fills in the fields that n lacks from an older record of the same definition.
func (n *imported) inherit(o *imported) {
	if !n.known && o.known {
		n.Content = o.Content
		n.known = true
		n.version = o.version
		n.source = o.source
	}
	if !n.typed {
		n.set(AttributeType, o.Attributes[AttributeType])
	}
	n.typed = n.typed || o.typed
	n.fromAWS = n.fromAWS || o.fromAWS

	if o.described != "" && newer(n.described, o.described) {
		return // attributes missing from the newer version were removed
	}
	for _, key := range []string{AttributeDescription, AttributePattern} {
		if n.described != "" && newer(o.described, n.described) {
			delete(n.Attributes, key)
		}
		if n.Attributes[key] == "" {
			n.set(key, o.Attributes[key])
		}
	}
	n.described = cmp.Or(o.described, n.described)
}

// newer reports whether the decimal version number a is greater than b.
func newer(a, b string) bool {
	if len(a) != len(b) {
		return len(a) > len(b)
	}
	return a > b
}

// Items returns the imported definitions that belong in a folder, and completes
// the other results.
func (im *Import) Items() []*Item {
	im.markSecrets()
	im.markCopies()
	im.awsSummary()

	existing := map[string]*Item{}
	for _, item := range im.Existing {
		existing[item.Key()] = item
	}

	var items []*Item
	var secrets []*imported
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		n := im.items[key]
		im.checkPattern(n)
		if old := existing[key]; old != nil && (n.known || !n.secret) {
			n.inherit(&imported{Item: *old, known: true, source: n.source})
		}

		switch {
		case n.Type == fleet.WindowType && n.fromAWS && hasTasks(existing[key]):
			im.skip("to change its schedule, edit that file",
				"%s: the window %s, which would lose its tasks in %s", n.source, n.Name, existing[key].File)
		case n.Type == Parameter && !n.fromAWS && encryptedValue().Match(n.Content):
			im.skip(nextDecrypt, "%s: the value of %s is still encrypted by sops or Ansible Vault", n.source, n.Name)
		case n.secret && !im.WithSecrets:
			im.skip("import again with --secrets, which encrypts them and stores them in the fleet; export from AWS with --with-decryption",
				"%s: %s is a SecureString: secrets are not stored in folders", n.source, n.Name)
		case !n.known:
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

// checkPattern drops a pattern that fleet cannot enforce, so that the value is
// still imported. SSM's patterns are Java's, and fleet's are RE2.
func (im *Import) checkPattern(n *imported) {
	pattern := n.Attributes[AttributePattern]
	if pattern == "" {
		return
	}

	allowed, err := regexp.Compile(pattern)
	if err == nil {
		encrypted := n.secret && isCiphertext(n.Content)
		hasValueFromAWS := n.fromAWS && n.known && !encrypted
		if !hasValueFromAWS || allowed.Match(n.Content) {
			return
		}
	}

	why := "RE2 does not support its syntax"
	if err == nil {
		why = "the value does not match it under RE2"
	}
	delete(n.Attributes, AttributePattern)
	im.skip("the value is kept; add a pattern in RE2 syntax, which has no look-around or backreferences",
		"%s: the pattern %.200s of %s: %s", n.source, pattern, n.Name, why)
}

// collectSecrets fills Secrets, and refuses values that are still encrypted.
func (im *Import) collectSecrets(secrets []*imported) {
	decrypted := map[string]bool{} // by source
	for _, n := range secrets {
		decrypted[n.source] = decrypted[n.source] || !isCiphertext(n.Content)
	}
	for _, source := range slices.Sorted(maps.Keys(decrypted)) {
		if !decrypted[source] {
			im.Failed = append(im.Failed, fmt.Errorf("%s: its SecureStrings are still encrypted by AWS: export again with --with-decryption", source))
		}
	}

	for _, n := range secrets {
		switch {
		case !isCiphertext(n.Content):
			delete(n.Attributes, AttributeType)
			im.Secrets = append(im.Secrets, &n.Item)
		case decrypted[n.source]:
			im.skip("export again with --with-decryption; if the ciphertext is the value, use: fleet param put NAME --secret",
				"%s: the value of %s is KMS ciphertext", n.source, n.Name)
		}
	}
}

// WarnOfCredentials adds a warning for each of items that seems to hold a credential.
func (im *Import) WarnOfCredentials(items []*Item) {
	for _, item := range items {
		kind := credentialKind(item)
		if kind == "" {
			continue
		}
		next := "before you commit or apply the folder, import again with --secrets --as-secret NAME, which moves the value into the fleet, encrypted"
		if item.Type != Parameter {
			next = `before you commit the folder, store it with "fleet param put NAME --secret" and refer to it as {{ssm:NAME}}`
		}
		im.warn(next, "%s seems to contain %s, and the folder holds it in plaintext", item.Name, kind)
	}
}

// File imports a file. The format is detected from its name and content.
func (im *Import) File(name string, b []byte) {
	if err := im.file(name, b); err != nil {
		im.Failed = append(im.Failed, fmt.Errorf("%s: %w", name, err))
	}
}

func (im *Import) file(name string, b []byte) error {
	text, err := savedtext.Decode(b)
	if err != nil {
		return err
	}
	if len(bytes.TrimSpace(text)) == 0 {
		im.warn("check that the command that produced it succeeded", "%s is empty", name)
		return nil
	}
	if isEncryptedFile(text) {
		return errors.New("file is still encrypted by sops or Ansible Vault: " + nextDecrypt)
	}

	im.mayHaveAliases = false
	exact, err := savedtext.UTF8(b) // a quoted value in .env or CSV may contain CRLF
	if err != nil {
		return err
	}
	if !bytes.Contains(text, []byte("\n")) {
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n")) // some Mac programs use CR line endings
		exact = text
	}

	base := strings.ToLower(filepath.Base(name))
	extension := path.Ext(base)
	if extension == ".csv" || extension == ".tsv" {
		return im.csv(name, text, exact)
	}

	// Also check the content, because standard input has no file name. Try .env first, because
	// many .env files are valid YAML too.
	named := strings.HasPrefix(base, ".env") || extension == ".env" || extension == ".properties"
	if named || envFile.Match(text) {
		entries, err := parseEnv(string(exact))
		if err == nil || named || !looksLikeTable(text) {
			im.env(name, entries)
			return err
		}
	}
	if extension == ".txt" && looksLikeTable(text) {
		return im.csv(name, text, exact)
	}

	tree, err := parseTree(text)
	if err != nil || isText(tree) {
		if looksLikeTable(text) {
			return im.csv(name, text, exact)
		}
		if err == nil {
			err = errors.New("unrecognized format: expected AWS CLI output (JSON or YAML), .env, JSON, YAML, or CSV with name and value")
		}
		return err
	}

	im.mayHaveAliases = bytes.Contains(text, []byte("&")) && !json.Valid(text)
	return im.tree(name, text, tree)
}

// tree imports JSON or YAML.
func (im *Import) tree(source string, text []byte, tree *value) error {
	readers := map[string]func(*value) ([]*Item, error){kindParameters: parameters, kindGrants: grants}
	for kind, read := range readers {
		if strings.EqualFold(field(tree, "kind"), kind) && get(tree, kind) != nil {
			items, err := read(tree)
			for _, item := range items {
				im.add(source, &imported{Item: *item, known: true, typed: true})
			}
			for _, p := range get(tree, kind).Pairs {
				im.linkScalars(source, p.Key, p.Value)
			}
			return err
		}
	}

	name := strings.TrimSuffix(filepath.Base(source), filepath.Ext(source))
	switch {
	case get(tree, "schemaVersion") != nil:
		im.add(source, &imported{Item: Item{Type: DocumentType(text), Name: name, Content: text}, known: true})
	case isAWSWindow(tree):
		return im.awsWindow(source, text)
	case awsAssociation(tree) != nil:
		return im.awsAssociation(source, text, awsAssociation(tree))
	case typeOf(tree) != "":
		im.add(source, &imported{Item: Item{Type: typeOf(tree), Name: cmp.Or(field(tree, "Name"), name), Content: text}, known: true})
	case isBaseline(tree) && (get(tree, "Name") != nil || get(tree, "kind") != nil):
		im.add(source, &imported{Item: Item{Type: Baseline, Name: cmp.Or(field(tree, "Name"), name), Content: text}, known: true})
	case im.aws(source, tree): // imports the tree if it recognizes it
	case tree.Kind == datafile.List && len(tree.Items) > 0:
		return errors.New("list entries have no names: each needs Name and Value, as from --query 'Parameters[].{Name:Name,Type:Type,Value:Value}'")
	default:
		for _, p := range tree.Pairs {
			im.plain(source, p.Key, p.Value)
		}
	}
	return nil
}

// plain imports nested values, naming each by its key path.
func (im *Import) plain(source, name string, v *value) {
	if v.Kind != datafile.Map || len(name) > maxName {
		im.define(source, name, v, false)
		return
	}
	for _, p := range v.Pairs {
		im.plain(source, name+"/"+p.Key, p.Value)
	}
}

// prefixed puts the prefix before a name that does not start with a slash.
func (im *Import) prefixed(name string) string {
	if strings.HasPrefix(name, "/") {
		return name
	}
	return strings.TrimSuffix("/"+strings.Trim(im.Prefix, "/"), "/") + "/" + name
}

// define imports a parameter from a source other than AWS.
func (im *Import) define(source, name string, v *value, secret bool) {
	name = im.prefixed(name)
	if len(name) > maxName || !validName.MatchString(name) {
		im.skip(fmt.Sprintf("rename it: a name can have up to %d letters, digits and _.- with single slashes between its parts", maxName),
			"%s: %s%.100q is not a valid name", source, at(v), name)
		return
	}

	im.linkScalars(source, name, v)
	item, err := parameter(name, v)
	if err == nil && len(item.Content) == 0 {
		err = errNoValue
	}
	switch {
	case errors.Is(err, errNoValue):
		im.skip("parameters cannot be empty; give it a value, or let the application use its default. An earlier value stays in the folder until you delete it there",
			"%s: %s%s: %v", source, at(v), name, err)
	case err != nil:
		im.skip(nextFixInput, "%s: %s%s: %v", source, at(v), name, err)
	default:
		typed := v.Kind == datafile.List || get(v, "type") != nil
		im.add(source, &imported{Item: *item, known: true, typed: typed, secret: secret})
	}
}
