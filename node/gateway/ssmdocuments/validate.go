package ssmdocuments

// This file validates the name and content of a document before it is stored. The rules depend on k,
// the kind of document. SSM's change calendars have the kind objects.Freeze.

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/sessions"
	"fleet/node/spec/definition"
	"fleet/node/spec/distributor"
	"fleet/node/spec/folder"
)

// checkOwnDocument rejects a name that is reserved for built-in documents.
func checkOwnDocument(name string) error {
	if definition.BuiltIn(name) {
		return awsjson.Invalidf(
			"%s: names that begin with AWS-, Amazon- or Fleet- are reserved for built-in documents, which cannot be changed",
			name)
	}
	return nil
}

// checkDocument validates a new version, logs its warnings and returns what to store about it.
func checkDocument(
	ctx context.Context, c *call.Call, k *objects.Kind, name, content, format, versionName string,
) (info documentVersionInfo, _ error) {
	if k == objects.Freeze { // calendarContent validates the text while converting it
		return documentVersionInfo{Name: versionName}, checkCalendarFormat(name, format)
	}

	format = cmp.Or(format, documentJSON)
	if format != documentJSON && format != documentYAML {
		return info, unsupportedDocumentFormat(format)
	}

	if err := checkOwnDocument(name); err != nil {
		return info, err
	}
	notes, err := checkContent(k, name, []byte(content))
	if err != nil {
		return info, err
	}

	isJSON := document.IsJSON([]byte(content))
	if format == documentJSON && !isJSON {
		return info, awsjson.Errorf(badDocumentContent, "the content is not JSON: set DocumentFormat to YAML")
	}
	if k == objects.SessionDocument {
		if err := checkSessionLogs(ctx, c, []byte(content)); err != nil {
			return info, err
		}
	}
	c.Warn(notes...)
	return documentVersionInfo{Name: versionName, YAML: isJSON && format == documentYAML}, nil
}

// checkSessionLogs rejects a Session document that asks for logs while some sessions leave no record.
func checkSessionLogs(ctx context.Context, c *call.Call, content []byte) error {
	d, err := document.ParseSession(content)
	if err != nil || len(d.LogInputs) == 0 {
		return err
	}

	inputs := strings.Join(d.LogInputs, " and ")
	unrecorded, err := sessions.UnrecordedHosts(ctx, c.API)
	if err != nil {
		return fmt.Errorf("%s requires recording policies that cover all hosts: %w", inputs, err)
	}
	if len(unrecorded) > 0 {
		return awsjson.Errorf(badDocumentContent,
			"fleet does not send session logs to S3 or CloudWatch, and no recording policy covers %s: remove %s, or record sessions with: %s",
			fleet.FewOf(unrecorded), inputs, sessions.RecordAllCommand)
	}
	return nil
}

// ContentNotes returns the warnings that CreateDocument gives for the content of a document or runbook.
func ContentNotes(name string, content []byte) ([]string, error) {
	if folder.DocumentType(content) == fleet.RunbookType {
		return checkContent(objects.Runbook, name, content)
	}
	return checkContent(objects.Document, name, content)
}

// checkContent validates content by the rules of its kind, and returns its warnings.
func checkContent(k *objects.Kind, name string, content []byte) ([]string, error) {
	switch k {
	case objects.Runbook:
		_, notes, err := runbooks.Check(name, content)
		err = awserr.Recode(err, fleet.Invalid, badDocumentContent)
		return notes, awserr.Recode(err, fleet.TooLarge, "MaxDocumentSizeExceeded")
	case objects.Package:
		_, err := distributor.ParseManifest(content)
		return nil, err
	case objects.SessionDocument:
		d, err := document.ParseSession(content)
		if err != nil {
			return nil, err
		}
		return operator.Map(d.Warnings, func(warning string) string { return name + ":" + warning }), nil
	}

	if _, err := document.Parse(content); err != nil {
		return nil, err
	}
	_, notes, err := definitions.CheckDocument(name, content)
	return notes, err
}
