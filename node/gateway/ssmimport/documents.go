package ssmimport

import (
	"bytes"
	"fmt"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/ssmdocuments"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

const nextCorrect = "correct it in the input and import again"

type exportedDocument struct {
	source       string // the file
	documentType string // empty if the document was only listed
	content      []byte
}

// isRunnable reports whether tasks can run the document. Package folder imports those.
func (d *exportedDocument) isRunnable() bool {
	return d.documentType == "Command" || d.documentType == "Automation"
}

// addDocument fails if two files disagree, as the session preferences of two regions can.
func (e *export) addDocument(name string, d *exportedDocument) error {
	earlier := entry(e.documents, name)
	if earlier.documentType != "" && !bytes.Equal(earlier.content, d.content) {
		return fmt.Errorf("the document %s has different content in %s", name, earlier.source)
	}
	*earlier = *d
	return nil
}

func (a *Account) convertDocuments(now time.Time) {
	for _, name := range sortedKeys(a.documents) {
		d := a.documents[name]
		if d.isRunnable() {
			continue
		}

		switch d.documentType {
		case "":
			a.skipUnexported("the document "+name, "get-document")
		case "Session":
			a.convertSessionDocument(name, d.content)
		case "ChangeCalendar":
			a.convertCalendar(name, d.content, now)
		case "Package":
			a.skip("store it with: fleet package put", "the package %s: the export does not contain its archives", name)
		default:
			a.skip("rewrite it as a Command document or a script", "the document %s: fleet has no type %s", name, d.documentType)
		}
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

	for _, warning := range parsed.Warnings {
		a.warn("see docs/automate/aws-documents.md", "%s:%s", name, warning)
	}
	item := &folder.Item{Type: definition.SessionDocument, Name: name, Content: content}
	a.SessionDocuments = append(a.SessionDocuments, item)
}

func (a *Account) convertCalendar(name string, content []byte, now time.Time) {
	freeze, notes, err := ssmdocuments.ConvertCalendar(string(content), now)
	if err != nil {
		a.skip("create its freezes with: fleet freeze put", "the calendar %s: %v", name, err)
		return
	}

	a.warn("to limit it, add Windows to its file", "%s: %s", name, ssmdocuments.CalendarScopeNote)
	for _, note := range notes {
		a.warn("", "the calendar %s: %s", name, note)
	}
	a.into.AddConverted(fleet.FreezeType, name, folder.FormatFreeze(freeze))
}
