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
}

const nextFixInput = "correct it in the input and import again"

const nextAccount = "export the whole account, and import it with --account (docs/start/migrating.md)"

const nextDecrypt = `decrypt it with "sops decrypt" or Ansible, and import the result with --secrets --as-secret GLOB`

// maxEntries limits the variables of a .env file and the rows of a table.
const maxEntries = 100_000

// imported is a definition of which some parts may still be unknown. AWS exports a parameter's
// value and its metadata (description and pattern) with different commands, so the two can come
// from different files, and from different versions of the parameter.
type imported struct {
	Item
	source    string // the file that it came from
	region    string // REGION:ACCOUNT, if the export has its ARN
	version   string // its version number in SSM, or "" for other formats
	described string // the version that the metadata belongs to, or "" if no AWS export had metadata
	known     bool   // Content is set; describe-parameters, for example, omits it
	typed     bool   // the source states the type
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

// AddConverted adds a definition that was converted from claimed files.
func (im *Import) AddConverted(typ, name string, content []byte) {
	im.add("the account", &imported{Item: Item{Type: typ, Name: name, Content: content}, known: true, fromAWS: true})
}

// add merges what a file says about a definition with what earlier files said.
func (im *Import) add(source string, incoming *imported) {
	if im.items == nil {
		im.items = map[string]*imported{}
	}
	incoming.source = source
	key := incoming.Key()
	if im.items[key] == nil {
		im.items[key] = incoming
		return
	}

	// The higher version wins, whichever file came first.
	older, latest := im.items[key], incoming
	if newer(older.version, latest.version) {
		older, latest = latest, older
	}

	differs := older.known && latest.known && !bytes.Equal(older.Content, latest.Content)
	fromTwoRegions := older.region != "" && latest.region != "" && older.region != latest.region
	switch {
	case differs && latest.version == older.version:
		im.Failed = append(im.Failed, fmt.Errorf("%s: %s has a different value in %s", latest.source, latest.Name, older.source))
	case differs && older.version == "":
		im.skip("remove it from one of the files", "%s: the value of %s, because %s has a different one",
			older.source, latest.Name, latest.source)
	case differs && fromTwoRegions:
		im.warn("a fleet has no regions: rename one of the two, or import each region into its own fleet",
			"%s differs between %s and %s; the value from %s is used, because its version is higher",
			latest.Name, older.region, latest.region, latest.source)
	}

	latest.inherit(older)
	latest.secret = latest.secret || older.secret
	im.items[key] = latest
}

// inherit fills in the fields that n lacks from an older record of the same definition.
func (n *imported) inherit(older *imported) {
	if !n.known && older.known {
		n.Content = older.Content
		n.known = true
		n.version = older.version
		n.source = older.source
		n.region = older.region
	}
	if !n.typed {
		n.set(AttributeType, older.Attributes[AttributeType])
	}
	n.typed = n.typed || older.typed
	n.fromAWS = n.fromAWS || older.fromAWS
	n.mergeMetadata(older)
}

// mergeMetadata combines the description and pattern of n with those of another record.
func (n *imported) mergeMetadata(other *imported) {
	// If both records have metadata, that of the higher version wins as a whole. For example, if
	// version 3 has a pattern and version 4 has none, the pattern was removed and must not return.
	if n.described != "" && other.described != "" {
		if newer(n.described, other.described) {
			return
		}
		if newer(other.described, n.described) {
			delete(n.Attributes, AttributeDescription)
			delete(n.Attributes, AttributePattern)
		}
	}

	for _, key := range []string{AttributeDescription, AttributePattern} {
		if n.Attributes[key] == "" {
			n.set(key, other.Attributes[key])
		}
	}
	n.described = cmp.Or(other.described, n.described)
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
	im.reportAWSSummary()

	existing := map[string]*Item{}
	for _, item := range im.Existing {
		existing[item.Key()] = item
	}

	var items []*Item
	var secrets []*imported
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		n := im.items[key]
		im.dropUnusablePattern(n)

		// The folder supplies what the files omit, but never the value of a secret.
		secretWithoutValue := n.secret && !n.known
		if old := existing[key]; old != nil && !secretWithoutValue {
			n.inherit(&imported{Item: *old, known: true, source: n.source})
		}

		switch {
		case n.Type == fleet.WindowType && n.fromAWS && losesTasks(existing[key], &n.Item):
			im.skip("edit that file, or delete it and import again",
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

// dropUnusablePattern drops a pattern that fleet cannot enforce, so that the value is
// still imported. SSM's patterns are Java's, and fleet's are RE2.
func (im *Import) dropUnusablePattern(n *imported) {
	pattern := n.Attributes[AttributePattern]
	if pattern == "" {
		return
	}

	encrypted := n.secret && isCiphertext(n.Content)
	hasValueFromAWS := n.fromAWS && n.known && !encrypted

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
	if err := im.importFile(name, b); err != nil {
		im.Failed = append(im.Failed, fmt.Errorf("%s: %w", name, err))
	}
}

func (im *Import) importFile(name string, b []byte) error {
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
	return im.detectFormatAndImport(name, text, exact)
}

// detectFormatAndImport detects the format of a file and imports it. exact is text with its original line endings.
func (im *Import) detectFormatAndImport(name string, text, exact []byte) error {
	base := strings.ToLower(filepath.Base(name))
	extension := path.Ext(base)
	if extension == ".csv" || extension == ".tsv" {
		return im.importCSV(name, text, exact)
	}

	// Also check the content, because standard input has no file name. Try .env first, because
	// many .env files are valid YAML too.
	namedEnv := strings.HasPrefix(base, ".env") || extension == ".env" || extension == ".properties"
	if namedEnv || envFile.Match(text) {
		entries, err := parseEnv(string(exact))
		if err == nil {
			im.importEnv(name, entries)
			return nil
		}

		// A table's title row can look like an assignment, so a table gets another chance below.
		if namedEnv || !looksLikeTable(text) {
			return err
		}
	}
	if extension == ".txt" && looksLikeTable(text) {
		return im.importCSV(name, text, exact)
	}

	// YAML reads most plain text as one scalar, so only another result shows that the file is YAML.
	tree, err := parseTree(text)
	if err == nil && !isText(tree) {
		im.mayHaveAliases = bytes.Contains(text, []byte("&")) && !json.Valid(text)
		return im.importTree(name, text, tree)
	}

	if looksLikeTable(text) {
		return im.importCSV(name, text, exact)
	}
	if err != nil {
		return err
	}
	return errors.New("unrecognized format: expected AWS CLI output (JSON or YAML), .env, JSON, YAML, or CSV with name and value")
}

// isListFile recognizes a folder's file of parameters or grants, whose list is under a key named like its kind.
func isListFile(tree *value, kind string) bool {
	return strings.EqualFold(field(tree, "kind"), kind) && get(tree, kind) != nil
}

// importListFile imports such a file. It keeps the items that read returns beside an error.
func (im *Import) importListFile(source string, tree *value, kind string, read func(*value) ([]*Item, error)) error {
	items, err := read(tree)
	for _, item := range items {
		im.add(source, &imported{Item: *item, known: true, typed: true})
	}
	for _, p := range get(tree, kind).Pairs {
		im.linkScalars(source, p.Key, p.Value)
	}
	return err
}

// importTree imports JSON or YAML.
func (im *Import) importTree(source string, text []byte, tree *value) error {
	if im.Claim != nil && tree.Kind == datafile.Map {
		claimed, err := im.Claim(source, tree.JSON())
		if err != nil {
			return err
		}
		if claimed {
			return nil
		}
	}

	fileName := strings.TrimSuffix(filepath.Base(source), filepath.Ext(source))
	statedName := cmp.Or(field(tree, "Name"), fileName)
	addWholeFile := func(typ, name string) {
		im.add(source, &imported{Item: Item{Type: typ, Name: name, Content: text}, known: true})
	}

	switch {
	case isListFile(tree, kindParameters):
		return im.importListFile(source, tree, kindParameters, parseParameters)
	case isListFile(tree, kindGrants):
		return im.importListFile(source, tree, kindGrants, parseGrants)
	case get(tree, "schemaVersion") != nil:
		addWholeFile(DocumentType(text), fileName)
	case isAWSWindow(tree):
		return im.importAWSWindow(source, text)
	case awsAssociation(tree) != nil:
		return im.importAWSAssociation(source, text, awsAssociation(tree))
	case typeOf(tree) != "":
		addWholeFile(typeOf(tree), statedName)
	case isBaseline(tree) && (hasName(tree) || get(tree, "kind") != nil):
		if hasValue(tree, "BaselineId") && get(tree, "DefaultBaseline") == nil {
			im.warn(nextAccount, "%s: the baseline %.140s is not imported as a default, even if it is one in AWS", source, statedName)
		}
		addWholeFile(Baseline, statedName)
	default:
		return im.importOtherTree(source, tree)
	}
	return nil
}

// importOtherTree imports the remaining outputs of the AWS CLI, or else a map of plain values.
func (im *Import) importOtherTree(source string, tree *value) error {
	if recognized := im.importAWSOutput(source, tree); recognized {
		return nil
	}
	if tree.Kind == datafile.List && len(tree.Items) > 0 {
		return errors.New("list entries have no names: each needs Name and Value, as from --query 'Parameters[].{Name:Name,Type:Type,Value:Value}'")
	}

	for _, p := range tree.Pairs {
		im.importNestedValues(source, p.Key, p.Value)
	}
	return nil
}

// importNestedValues imports nested values, naming each by its key path: {db: {url: x}} defines db/url.
func (im *Import) importNestedValues(source, name string, v *value) {
	if v.Kind != datafile.Map || len(name) > maxName {
		im.importParameter(source, name, v, notSecret)
		return
	}
	for _, p := range v.Pairs {
		im.importNestedValues(source, name+"/"+p.Key, p.Value)
	}
}

// prefixed puts the prefix before a name that does not start with a slash.
func (im *Import) prefixed(name string) string {
	if strings.HasPrefix(name, "/") {
		return name
	}
	prefix := strings.Trim(im.Prefix, "/")
	if prefix == "" {
		return "/" + name
	}
	return "/" + prefix + "/" + name
}

// notSecret is the last argument of importParameter for a format that cannot mark secrets.
const notSecret = false

// importParameter imports a parameter from a source other than AWS.
func (im *Import) importParameter(source, name string, v *value, secret bool) {
	name = im.prefixed(name)
	if len(name) > maxName || !validName.MatchString(name) {
		im.skip(fmt.Sprintf("rename it: a name can have up to %d letters, digits and _.- with single slashes between its parts", maxName),
			"%s: %s%.100q is not a valid name", source, linePrefix(v), name)
		return
	}

	im.linkScalars(source, name, v)
	item, err := parseParameter(name, v)
	if err == nil && len(item.Content) == 0 {
		err = errNoValue
	}
	switch {
	case errors.Is(err, errNoValue):
		im.skip("parameters cannot be empty; give it a value, or let the application use its default. An earlier value stays in the folder until you delete it there",
			"%s: %s%s: %v", source, linePrefix(v), name, err)
	case err != nil:
		im.skip(nextFixInput, "%s: %s%s: %v", source, linePrefix(v), name, err)
	default:
		typed := v.Kind == datafile.List || get(v, "type") != nil
		im.add(source, &imported{Item: *item, known: true, typed: typed, secret: secret})
	}
}
