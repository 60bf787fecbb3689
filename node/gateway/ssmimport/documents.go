package ssmimport

import (
	"bytes"
	"fmt"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/ssmdocuments"
	"fleet/node/operator/sessions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

const nextCorrect = "correct it in the input and import again"

type exportedDocument struct {
	documentType string                      // empty if no file has its content
	versions     map[string]*exportedVersion // by number, which an output may lack

	defaultVersion, latestVersion string // from describe-document
	targetType                    string
}

type exportedVersion struct {
	source      string // the file
	content     []byte
	attachments []string
}

// isRunnable reports whether tasks can run the document.
func (d *exportedDocument) isRunnable() bool {
	return d.documentType == "Command" || d.documentType == "Automation"
}

// hasHistory reports whether SSM has any version of the document besides the first.
func (d *exportedDocument) hasHistory() bool {
	isLater := func(version string) bool { return version != "" && version != "1" }
	return isLater(d.defaultVersion) || isLater(d.latestVersion)
}

// addVersion adds the output of get-document. It fails if two files disagree, as the session preferences
// of two regions can.
func (e *export) addVersion(source string, out *output) error {
	name := document.NameOf(out.Name)
	d := entry(e.documents, name)
	d.documentType = out.DocumentType
	if d.versions == nil {
		d.versions = map[string]*exportedVersion{}
	}

	v := &exportedVersion{source: source, content: []byte(out.Content)}
	for _, attachment := range out.AttachmentsContent {
		v.attachments = append(v.attachments, attachment.Name)
	}
	if earlier := d.versions[out.DocumentVersion]; earlier != nil && !bytes.Equal(earlier.content, v.content) {
		return errDifferentContent(name, earlier)
	}
	d.versions[out.DocumentVersion] = v
	return nil
}

func errDifferentContent(name string, other *exportedVersion) error {
	return fleet.Errorf(fleet.Conflict, "the document %s has different content in %s", name, other.source)
}

// assumeDefault is for an export without describe-document, which then has only the default version.
func (d *exportedDocument) assumeDefault(name string) error {
	numbers := sortedKeys(d.versions)
	d.defaultVersion = numbers[0]
	first := d.versions[d.defaultVersion]
	for _, number := range numbers {
		if v := d.versions[number]; !bytes.Equal(v.content, first.content) {
			return fmt.Errorf("%s: %w", v.source, errDifferentContent(name, first))
		}
	}
	return nil
}

func (a *Account) convertDocuments() error {
	// A document can refer to any other, so settle all defaults first.
	for _, name := range sortedKeys(a.documents) {
		d := a.documents[name]
		if d.defaultVersion == "" && len(d.versions) > 0 {
			if err := d.assumeDefault(name); err != nil {
				return err
			}
		}
		if d.versions[d.defaultVersion] == nil {
			d.documentType = ""
		}
	}

	for _, name := range sortedKeys(a.documents) {
		a.convertDocument(name, a.documents[name])
	}
	return nil
}

func (a *Account) convertDocument(name string, d *exportedDocument) {
	switch {
	case d.documentType == "":
		a.skipUnexported("the document "+name, "get-document")
	case d.isRunnable() && definition.BuiltIn(name):
		a.skip(`"fleet document ls --built-in" shows whether fleet has it`, "the document %s: its name is reserved for built-in documents", name)
	case d.isRunnable():
		a.importVersion(name, d.defaultVersion)
		about := title(folder.DocumentType(d.versions[d.defaultVersion].content), name)
		a.differs(about, "", fieldNotes("CreateDocument", model.CreateDocumentRequest{TargetType: d.targetType})...)
		if d.hasHistory() {
			a.differs(about, "check the scripts that select a version by its number or as $LATEST",
				"only the default version has this name in fleet, and its number is not SSM's")
		}
	case d.documentType == "Session":
		a.convertSessionDocument(name, d.versions[d.defaultVersion].content)
	case d.documentType == "ChangeCalendar":
		a.convertCalendar(name, d.versions[d.defaultVersion].content)
	case d.documentType == "Package":
		a.skip("store it with: fleet package put", "the package %s: the export does not contain its archives", name)
	default:
		a.skip("rewrite it as a Command document or a script", "the document %s: fleet has no type %s", name, d.documentType)
	}
}

func (a *Account) convertSessionDocument(name string, content []byte) {
	if err := definition.CheckDocumentName(name); err != nil {
		a.skip(nextCorrect, "the Session document %s: %v", name, err)
		return
	}
	parsed, err := document.ParseSession(content)
	if err != nil {
		a.skip(nextCorrect, "the Session document %s: %v", name, err)
		return
	}

	a.differs(title(definition.SessionDocument, name), "see docs/automate/aws-documents.md", prefixed(name+":", parsed.Warnings)...)
	if len(parsed.LogInputs) > 0 {
		a.skip("record sessions with: "+sessions.RecordAllCommand,
			"the session logs of the document %s: fleet does not send them to S3 or CloudWatch", name)
	}
	item := &folder.Item{Type: definition.SessionDocument, Name: name, Content: content}
	a.SessionDocuments = append(a.SessionDocuments, item)
}

func (a *Account) convertCalendar(name string, content []byte) {
	freeze, notes, err := ssmdocuments.ConvertCalendar(string(content), a.now)
	if err != nil {
		a.skip("create its freezes with: fleet freeze put", "the calendar %s: %v", name, err)
		return
	}

	about := title(fleet.FreezeType, name)
	a.differs(about, "to limit it, add Windows to its file", ssmdocuments.CalendarScopeNote)
	a.differs(about, "", notes...)
	a.into.AddConverted(fleet.FreezeType, name, folder.FormatFreeze(freeze))
}
