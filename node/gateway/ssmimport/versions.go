package ssmimport

// In SSM, a task, association or step can select any version of a document. A folder has one content for
// each name. So the default version keeps the document's name, and each other version that is referred
// to becomes a document of its own: Job:3 is imported as Job-v3. To "adopt" a reference is to import the
// version that it selects, and to return the reference that selects the same content in the fleet.

import (
	"errors"
	"fmt"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/ssmdocuments"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

const nextExport = "export again with the script from: fleet import --export-script"

// An adoption is the result of importing one version.
type adoption struct {
	name   string // in the folder
	failed bool
}

// selectVersion returns the number of the exported version that a selector means.
func (d *exportedDocument) selectVersion(selector string) (string, error) {
	version := selector
	switch selector {
	case "", fleet.SelectDefault:
		return d.defaultVersion, nil
	case fleet.SelectNewest:
		if d.latestVersion == "" {
			return "", errors.New("the export does not state which version is the newest")
		}
		version = d.latestVersion
	}

	if d.versions[version] == nil {
		return "", fmt.Errorf("version %.100s is not in the export", version)
	}
	return version, nil
}

// adoptTask adopts the document or runbook of a task or association. The other one is empty.
func (a *Account) adoptTask(documentReference, runbookReference *string) (err error) {
	reference := documentReference
	if *runbookReference != "" {
		reference = runbookReference
	}
	if *reference != "" { // a patch task has neither
		*reference, err = a.adopt(*reference)
	}
	return err
}

// adopt takes NAME or NAME:SELECTOR. It fails if the fleet will not have that content.
func (a *Account) adopt(reference string) (string, error) {
	name, selector := fleet.CutSelector(document.NameOf(reference))
	if definition.BuiltIn(name) { // its versions in AWS are not fleet's
		_, err := commandbuild.BuiltInDocument(name)
		return name, err
	}

	d := a.documents[name]
	if d == nil || !d.isRunnable() {
		return "", fmt.Errorf("its document %s is not in the export", name)
	}
	version, err := d.selectVersion(selector)
	if err != nil {
		return "", fleet.Errorf(fleet.NotFound, "its document %s: %v", name, err).WithHint(nextExport)
	}

	adopted := a.importVersion(name, version)
	switch {
	case adopted.failed:
		return "", fmt.Errorf("its document %s was not imported", adopted.name) // the document's own note has the reason
	case adopted.name == name && !objects.IsVersionNumber(selector):
		return document.NameOf(reference), nil
	}
	return adopted.name, nil
}

// importVersion adds one exported version of a document or runbook to the import, unless it has already.
func (a *Account) importVersion(name, version string) adoption {
	key := name + ":" + version
	if earlier, done := a.adopted[key]; done {
		return earlier
	}

	d := a.documents[name]
	result := adoption{name: name}
	if version != d.defaultVersion {
		result.name = objects.FreeName(name+"-v"+version, slices.Concat(sortedKeys(a.documents), a.names[folder.Document]))
		a.names[folder.Document] = append(a.names[folder.Document], result.name)
	}
	a.adopted[key] = result // before its steps are adopted, because they can refer to it

	exported := d.versions[version]
	typ := folder.DocumentType(exported.content)
	content, err := a.adoptSteps(exported.content)
	var notes []string
	if err == nil {
		notes, err = ssmdocuments.ContentNotes(result.name, content)
	}
	if err != nil {
		a.skip(hintOr(err, nextCorrect), "the %s: %v", title(typ, result.name), err)
		result.failed = true
		a.adopted[key] = result
		return result
	}

	about := title(typ, result.name)
	a.differs(about, "", notes...)
	if result.name != name {
		a.differs(about, "", fmt.Sprintf("it is a copy of %s:%s, for the jobs that select that version", name, version))
	}
	for _, match := range pinnedParameter.FindAllStringSubmatch(string(content), -1) {
		a.differs(about, "remove the version or label, or set the label again with: fleet param label NAME LABEL",
			fmt.Sprintf("it reads the parameter %s, but SSM's versions and labels are not imported", match[1]))
	}
	for _, attachment := range exported.attachments {
		a.differs(about, "serve the file yourself, and fetch it with aws:downloadContent", "it lacks its attachment "+attachment)
	}
	a.into.AddConverted(typ, result.name, content)
	return result
}

// pinnedParameter matches a reference to a version or label of a stored parameter, such as {{ssm:/app/url:7}}.
var pinnedParameter = lazyregexp.New(`\{\{\s*ssm(?:-secure)?:([\w./-]+:[\w.-]+)\s*\}\}`)

var copyName = lazyregexp.New(`^(.+)-v\d+`)

// isCopyOfVersion reports whether an item has a name that importVersion gives to a version of an exported document.
func (a *Account) isCopyOfVersion(item *folder.Item) bool {
	match := copyName.FindStringSubmatch(item.Name)
	isDocument := item.Type == folder.Document || item.Type == fleet.RunbookType
	return isDocument && match != nil && a.documents[match[1]] != nil
}

// hintOr returns the hint of an error, or else next.
func hintOr(err error, next string) string {
	if hint := fleet.HintOf(err); hint != "" {
		return hint
	}
	return next
}
