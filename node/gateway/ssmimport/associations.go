package ssmimport

import (
	"cmp"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmassociations"
	"fleet/node/spec/folder"
)

var (
	// Without one of these fields, an association would run at other times or on other hosts.
	limitingAssociationFields = []string{"CalendarNames", "TargetLocations", "TargetMaps"}

	omittedAssociationFields = []string{"OutputLocation", "AlarmConfiguration", "Duration"}
)

// An exportedAssociation that was only listed has no Name, which is that of its document.
type exportedAssociation struct {
	AssociationId string
	model.CreateAssociationRequest
}

func (a *Account) convertAssociations() {
	for _, id := range sortedKeys(a.associations) {
		exported := a.associations[id]
		what := "the association " + cmp.Or(exported.AssociationName, id)
		if exported.Name == "" {
			a.skipUnexported(what, "describe-association")
			continue
		}
		converted, err := a.convertAssociation(what, exported)
		if err != nil {
			next := cmp.Or(fleet.HintOf(err), "write a replacement (docs/configure/desired-state.md)")
			a.skip(next, "%s: %v", what, err)
			continue
		}

		a.warnOfNamedHosts(what, converted.Targets...)
		a.skipFields(what, exported, omittedAssociationFields)

		// Unlike a numbered name, the ID stays the same in every import.
		name := a.uniqueName(fleet.AssociationType, cmp.Or(exported.AssociationName, exported.AssociationId, "association"))
		file := folder.AssociationFile{Association: *converted}
		a.into.AddConverted(fleet.AssociationType, name, file.Format())
	}
}

func (a *Account) convertAssociation(what string, exported *exportedAssociation) (*fleet.Association, error) {
	fields := shapes.Convert[map[string]any](exported)
	for _, name := range limitingAssociationFields {
		if shapes.IsSet(fields, name) {
			return nil, awserr.Unsupported("%s", name).WithHint("to import it without that limit, remove the key from the export")
		}
	}

	d := a.documents[document.NameOf(exported.Name)]
	isRunbook := d != nil && d.documentType == "Automation"
	converted, err := ssmassociations.Convert(&exported.CreateAssociationRequest, isRunbook)
	if err != nil {
		return nil, err
	}

	if err := a.adoptDocument(what, &converted.Document); err != nil {
		return nil, err
	}
	if err := a.adoptDocument(what, &converted.Runbook); err != nil {
		return nil, err
	}
	return converted, nil
}
