package folder

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/window"
)

// This file imports the output of "aws ssm" and reports what fleet does not carry over.
//
// An output does not name the command that printed it, so it is recognized by its keys. For example,
// {"Parameter": {"Name": ...}} comes from get-parameter.
//
// im.skip notes something that is not imported, and im.warn something that the user should check.
// The first argument of both is the user's next step, which the constants named next... also hold.
// Throughout, source is the name of the imported file.

const exportValues = "aws ssm get-parameters-by-path --path / --recursive --with-decryption"

const nextNoTags = "parameters and documents have no tags; group them by path, or use the description"

// awsListings are outputs with nothing to import, by their top-level key.
var awsListings = []struct {
	key  string // of the list
	name string // the key that names an element
	what string // describes an element in the note
	next string // what the user can do instead
}{
	{"TagList", "Key", "tag", nextNoTags},
	{"DocumentIdentifiers", "Name", "content of the document", `import the output of "aws ssm get-document --name NAME"`},
	{"BaselineIdentities", "BaselineName", "content of the baseline", `import the output of "aws ssm get-patch-baseline --baseline-id ID"`},
	{"Associations", "Name", "association of", `import the output of "aws ssm describe-association --association-id ID"`},
	{"WindowIdentities", "Name", "maintenance window", `import the output of "aws ssm get-maintenance-window --window-id ID"`},
}

// field returns the text under a key, or "".
func field(v *value, key string) string { return textOf(get(v, key)) }

// elements returns the list under a key, or nil.
func elements(v *value, key string) []*value {
	if f := get(v, key); f != nil {
		return f.Items
	}
	return nil
}

// importAWSOutput imports a tree if it is output of the AWS CLI, and reports whether it was.
func (im *Import) importAWSOutput(source string, tree *value) bool {
	content := get(tree, "Content")
	described := get(tree, "Document")
	single := get(tree, "Parameter")
	list := get(tree, "Parameters")
	emptyList := list != nil && list.Kind == datafile.List && len(list.Items) == 0
	emptyExport := emptyList && len(foreignKeys(tree, "Parameters")) == 0
	hasParameterType := slices.Contains([]string{"String", stringList, secureString}, field(tree, "Type"))

	switch {
	case hasName(tree) && content != nil && isText(content): // get-document
		im.importAWSDocument(source, tree)
	case hasName(described): // describe-document
		name := field(described, "Name")
		im.skip(`import the output of "aws ssm get-document --name NAME"`, "%s: describe-document has no content for %.140s", source, name)
	case hasName(single): // get-parameter
		im.importAWSParameters(source, []*value{single})
	case isAWSParameterList(list) || emptyExport: // get-parameters, get-parameters-by-path or describe-parameters
		im.importAWSParameters(source, list.Items)
		for _, key := range foreignKeys(tree, "Parameters") {
			im.skip("move it to a file of its own and import that", "%s: the key %.100q next to Parameters", source, key)
		}
		for _, name := range elements(tree, "InvalidParameters") {
			im.skip("check the name, account and region", "%s: AWS did not find %.140s", source, textOf(name))
		}
	case isAWSParameterList(tree): // --query Parameters
		im.importAWSParameters(source, tree.Items)
	case hasName(tree) && hasParameterType: // --query Parameter
		im.importAWSParameters(source, []*value{tree})
	default:
		if !im.skipAWSListing(source, tree) {
			return false
		}
	}

	if field(tree, "NextToken") != "" {
		im.warn("export again without --max-items, --max-results or --no-paginate, or import the remaining pages too",
			"%s: the export is truncated: it has a NextToken", source)
	}
	return true
}

func hasName(v *value) bool { return v != nil && get(v, "Name") != nil }

func isAWSParameterList(v *value) bool {
	if v == nil || len(v.Items) == 0 {
		return false
	}
	first := v.Items[0]
	hasTypeOrValue := get(first, "Type") != nil || get(first, "Value") != nil
	return get(first, "Name") != nil && hasTypeOrValue
}

// foreignKeys returns the keys of a tree that AWS would not print next to a list.
func foreignKeys(tree *value, list string) (keys []string) {
	known := []string{list, "NextToken", "InvalidParameters", "ResponseMetadata"}
	for _, p := range tree.Pairs {
		if !slices.ContainsFunc(known, func(key string) bool { return strings.EqualFold(key, p.Key) }) {
			keys = append(keys, p.Key)
		}
	}
	return keys
}

// skipAWSListing reports whether a tree is one of awsListings. If so, it notes each element as not imported.
func (im *Import) skipAWSListing(source string, tree *value) bool {
	for _, l := range awsListings {
		list := get(tree, l.key)
		if list == nil || list.Kind != datafile.List || len(foreignKeys(tree, l.key)) > 0 {
			continue
		}
		if len(list.Items) > 0 && get(list.Items[0], l.name) == nil {
			continue
		}

		for _, e := range list.Items {
			im.skip(l.next, "%s: the %s %.140s", source, l.what, field(e, l.name))
		}
		return true
	}
	return false
}

func (im *Import) importAWSParameters(source string, list []*value) {
	for _, p := range list {
		name, typ := field(p, "Name"), field(p, "Type")
		if name == "" {
			im.skip(nextFixInput, "%s: %sa parameter has no name", source, linePrefix(p))
			continue
		}
		name = withoutParameterARN(name)

		// AWS prints a type unless a --query removes it. An entry without one is treated like those
		// of other formats, whose relative names get the prefix.
		if typ == "" && im.Prefix != "" {
			name = im.prefixed(name)
		}

		// A YAML alias can copy a secret into another parameter, so record which values are shared.
		im.linkScalars(source, name, p)
		im.reportIgnoredProperties(source, name, p)
		im.add(source, awsParameter(name, p))
	}
}

// withoutParameterARN returns the plain name of a parameter that another account has shared, which
// AWS names by its ARN. It returns any other name unchanged. Only a nested name has a leading slash:
// arn:...:parameter/app/url gives /app/url, and arn:...:parameter/motd gives motd.
func withoutParameterARN(name string) string {
	_, path, ok := strings.Cut(name, ":parameter/")
	switch {
	case !ok || !strings.HasPrefix(name, "arn:"):
		return name
	case strings.Contains(path, "/"):
		return "/" + path
	}
	return path
}

// regionOf returns REGION:ACCOUNT from the ARN of a parameter, or "" for other text.
func regionOf(arn string) string {
	_, rest, _ := strings.Cut(arn, ":ssm:")
	region, _, _ := strings.Cut(rest, ":parameter")
	return region
}

// awsParameter converts one parameter of an export, which may lack its type or its value.
func awsParameter(name string, p *value) *imported {
	typ := field(p, "Type")
	n := &imported{
		Item:    Item{Type: Parameter, Name: name},
		version: field(p, "Version"),
		region:  regionOf(field(p, "ARN")),
		fromAWS: true,
		hasType: typ != "",
		secret:  strings.EqualFold(typ, secureString),
	}
	if typ == stringList {
		n.set(AttributeType, stringList)
	}
	n.set(AttributeDescription, field(p, "Description"))
	n.set(AttributePattern, field(p, "AllowedPattern"))

	// Only describe-parameters and get-parameter-history return these keys. Record which version they
	// describe, so that the newest metadata wins if several files have the parameter.
	const unknownVersion = "0" // older than any real version
	metadata := []string{"Description", "AllowedPattern", "Tier", "LastModifiedUser"}
	if slices.ContainsFunc(metadata, func(key string) bool { return get(p, key) != nil }) {
		n.metadataVersion = cmp.Or(n.version, unknownVersion)
	}

	if v := get(p, "Value"); v != nil && isText(v) {
		n.Content = []byte(textOf(v))
		n.hasContent = true // the export includes the value
		if typ == "" && isCiphertext(n.Content) {
			n.secret = true
		}
	}
	return n
}

// reportIgnoredProperties reports the properties of a parameter that fleet does not import.
func (im *Import) reportIgnoredProperties(source, name string, p *value) {
	for _, policy := range elements(p, "Policies") {
		im.skip("folders hold no policies; set it again with: fleet aws -- aws ssm put-parameter --policies",
			"%s: the %.40s policy of %.140s", source, cmp.Or(field(policy, "PolicyType"), "parameter"), name)
	}
	for _, label := range elements(p, "Labels") {
		im.skip("after \"fleet apply\", set the labels that you need: fleet param label NAME LABEL",
			"%s: the label %.100s on version %.20s of %.140s", source, textOf(label), field(p, "Version"), name)
	}
	for _, tag := range elements(p, "Tags") {
		im.skip(nextNoTags, "%s: the tag %.140s of %.140s", source, field(tag, "Key"), name)
	}
	if t := field(p, "DataType"); t != "" && t != "text" {
		im.skip("the value is imported as text; use a pattern to validate later values",
			"%s: %.140s has the data type %.40s", source, name, t)
	}
	if key := field(p, "KeyId"); key != "" && key != "alias/aws/ssm" {
		im.skip("the fleet's key encrypts all secrets; limit access with \"fleet param grant\"", "%s: the KMS key of %.140s", source, name)
	}
}

func (im *Import) importAWSDocument(source string, d *value) {
	name := field(d, "Name")
	if t := field(d, "DocumentType"); t != "" && t != "Command" && t != "Automation" {
		next := "rewrite it as a Command or Automation document, or as a script"
		if t == "Session" || t == "ChangeCalendar" {
			next = nextAccount
		}
		im.skip(next, "%s: %.140s has the document type %.40s", source, name, t)
		return
	}

	if i := strings.LastIndexByte(name, '/'); i >= 0 { // shared documents are named by their ARN
		name = name[i+1:]
	}
	if name == "" {
		im.skip(nextFixInput, "%s: the document has no name", source)
		return
	}

	for _, a := range elements(d, "AttachmentsContent") {
		im.skip("serve the file yourself and fetch it with aws:downloadContent",
			"%s: the attachment %.140s of %.140s", source, field(a, "Name"), name)
	}
	content := []byte(field(d, "Content"))
	im.add(source, &imported{
		Item:       Item{Type: DocumentType(content), Name: name, Content: content},
		hasContent: true,
		fromAWS:    true,
		version:    field(d, "DocumentVersion"),
	})
}

// isAWSWindow recognizes the output of "aws ssm get-maintenance-window".
func isAWSWindow(tree *value) bool {
	return get(tree, "kind") == nil && strings.HasPrefix(field(tree, "WindowId"), "mw-") && get(tree, "Duration") != nil
}

// HasFloatingRate reports whether the window has a rate(...) that counts from when it is stored.
func (f *WindowFile) HasFloatingRate() bool { return f.hasRate() && f.Window.StartDate == "" }

func (f *WindowFile) hasRate() bool {
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(f.Window.Schedule)), "rate")
}

// KeepNextRun makes a rate(...) window due at SSM's NextExecutionTime, which may be empty. For another
// schedule, it fails if fleet computes a different time.
func (f *WindowFile) KeepNextRun(nextExecutionTime string) error {
	if nextExecutionTime == "" {
		return nil
	}
	next, err := window.ParseTime(nextExecutionTime)
	if err != nil {
		return window.InField("NextExecutionTime", err)
	}

	// SSM can omit the seconds. The export may be old, so do not count from the current time.
	minuteBefore := next.Add(-time.Minute)
	var own time.Time
	if calendar, err := window.CalendarOf(&f.Window, minuteBefore); err == nil {
		own = calendar.Next(minuteBefore)
	}

	switch {
	case f.HasFloatingRate() && !own.IsZero():
		// Start one period early. A start in the future would look like a postponement of a stored window.
		period := own.Sub(minuteBefore)
		f.Window.StartDate = next.Add(-period).Format(time.RFC3339)
		return nil
	case own.Sub(next).Abs() < time.Minute:
		return nil
	case f.hasRate():
		f.Window.StartDate = next.Format(time.RFC3339)
		return nil
	}
	return fmt.Errorf("SSM's next run is at %s, which is not a time of %.80s in fleet", next.Format(window.TimeLayout), f.Window.Schedule)
}

func (im *Import) importAWSWindow(source string, text []byte, tree *value) error {
	f, err := ParseWindowFile(text)
	if err != nil {
		return err
	}
	if err := f.KeepNextRun(field(tree, "NextExecutionTime")); err != nil {
		im.warn("correct the schedule in its file", "%s: %v", source, err)
	}
	name := f.Name
	f.Name = "" // in a folder, the name of the file is the name of the window
	if len(f.Window.Tasks) == 0 {
		im.warn("add Targets and Tasks to its file, or "+nextAccount,
			"%s: the export has no targets or tasks for the window %.140s", source, name)
	}
	im.add(source, &imported{Item: Item{Type: fleet.WindowType, Name: name, Content: f.Format()}, hasContent: true, fromAWS: true})
	return nil
}

// LosesTasks reports whether an imported window has fewer targets or tasks than its existing file, if any.
func LosesTasks(existing, incoming *Item) bool {
	if existing == nil {
		return false
	}
	before, beforeErr := ParseWindowFile(existing.Content)
	after, afterErr := ParseWindowFile(incoming.Content)
	if beforeErr != nil || afterErr != nil {
		return true // they cannot be compared, so keep the file
	}
	return len(after.Window.Tasks) < len(before.Window.Tasks) || len(after.Window.Targets) < len(before.Window.Targets)
}

// reportAWSSummary reports what applies to an export as a whole.
func (im *Import) reportAWSSummary() {
	var renumbered, untyped []string
	var hasParameters, hasMetadata bool
	for _, key := range slices.Sorted(maps.Keys(im.items)) {
		n := im.items[key]
		if n.hasContent && newer(n.version, "1") {
			renumbered = append(renumbered, fmt.Sprintf("%.140s (version %.20s)", n.Name, n.version))
		}
		if !n.fromAWS || n.Type != Parameter {
			continue
		}

		hasParameters = true
		// A parameter without a value counts too, because that is how describe-parameters prints it.
		if n.metadataVersion != "" || !n.hasContent {
			hasMetadata = true
		}
		if !n.hasType && !n.secret {
			untyped = append(untyped, fmt.Sprintf("%.140s", n.Name))
		}
	}

	if len(untyped) > 0 {
		im.warn(`add Type to the --query, or import the output of "aws ssm describe-parameters" in the same command`,
			"the export has no Type, so any SecureString among these is treated as plain text: %s", Sample(untyped))
	}
	if len(renumbered) > 0 {
		im.warn("update references that select a version, such as NAME:7 or {{ssm:NAME:7}}",
			"versions restart at 1, and earlier values are not imported: %s", Sample(renumbered))
	}
	if hasParameters && !hasMetadata {
		im.warn(`import the output of "aws ssm describe-parameters" too`, "the export has no descriptions, patterns or policies")
	}
	if hasParameters {
		im.warn(`set labels with "fleet param label", and let hosts read with "fleet param grant" (docs/start/migrating.md)`,
			"labels, tags and IAM permissions of parameters are not imported")
	}
}

// Sample joins the first few names of a list that may be long.
func Sample(names []string) string {
	const shown = 10
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
