package folder

// This file detects the format of an imported file, and passes the file to the matching reader. A
// file that cannot be read is an error. A single unusable entry is only noted with im.skip, whose
// first argument is advice for the user. Throughout, source is the file's name, for messages.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"strings"

	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
)

// File imports a file. The format is detected from its name and content.
func (im *Import) File(name string, b []byte) {
	if err := im.importFile(name, b); err != nil {
		im.Failed = append(im.Failed, fmt.Errorf("%s: %w", name, err))
	}
}

func (im *Import) importFile(name string, b []byte) error {
	exact, err := savedtext.UTF8(b) // a quoted value in .env or CSV may contain CRLF
	if err != nil {
		return err
	}
	text := bytes.ReplaceAll(exact, []byte("\r\n"), []byte("\n"))
	if len(bytes.TrimSpace(text)) == 0 {
		im.warn("check that the command that produced it succeeded", "%s is empty", name)
		return nil
	}
	if isEncryptedFile(text) {
		return errors.New("file is still encrypted by sops or Ansible Vault: " + nextDecrypt)
	}

	im.mayHaveAliases = false
	if !bytes.Contains(text, []byte("\n")) {
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n")) // some Mac programs use CR line endings
		exact = text
	}
	return im.detectFormatAndImport(name, text, exact)
}

// envFile matches the start of a .env file. It is needed because parseEnv also accepts NAME:
// VALUE, and would misread invalid YAML.
var envFile = lazyregexp.New(`^(\s*(#.*)?\n)*\s*(export\s+)?[\w.-]+\s*=`)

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
		// An alias (*name) repeats an anchored value (&name), and so can copy a secret to another parameter.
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
		im.add(source, &imported{Item: *item, hasContent: true, hasType: true})
	}
	for _, p := range get(tree, kind).Pairs {
		im.linkScalars(source, p.Key, p.Value)
	}
	return err
}

// importTree imports JSON or YAML. tree is the parsed form of text, and its keys determine what
// the file defines.
func (im *Import) importTree(source string, text []byte, tree *value) error {
	if get(tree, "IncompleteFleetExport") != nil {
		return errors.New("the export is incomplete: run its script again, or delete this file to import only what it has")
	}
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
		im.add(source, &imported{Item: Item{Type: typ, Name: name, Content: text}, hasContent: true})
	}

	switch {
	case isListFile(tree, kindParameters):
		return im.importListFile(source, tree, kindParameters, parseParameters)
	case isListFile(tree, kindGrants):
		return im.importListFile(source, tree, kindGrants, parseGrants)
	case get(tree, "schemaVersion") != nil: // an SSM document
		addWholeFile(DocumentType(text), fileName)
	case isAWSWindow(tree):
		return im.importAWSWindow(source, text, tree)
	case awsAssociation(tree) != nil:
		return im.importAWSAssociation(source, text, awsAssociation(tree))
	case typeOf(tree) != "":
		addWholeFile(typeOf(tree), statedName)
	case isBaseline(tree) && (hasName(tree) || get(tree, "kind") != nil):
		exportedFromAWS := hasValue(tree, "BaselineId")
		if exportedFromAWS && get(tree, "DefaultBaseline") == nil {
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
	// Stop descending once the name is too long, and let importParameter report that.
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

// validName matches a parameter path with the characters that SSM allows.
var validName = lazyregexp.New(`^(/[a-zA-Z0-9_.-]+)+$`)

// maxName is the length of the longest name, as in SSM.
const maxName = 1011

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
		im.add(source, &imported{Item: *item, hasContent: true, hasType: typed, secret: secret})
	}
}
