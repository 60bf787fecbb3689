package ssmimport

import (
	"cmp"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmassociations"
	"fleet/node/spec/association"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// Without one of these fields, an association would run at other times or on other hosts.
var limitingAssociationFields = []string{"CalendarNames", "TargetLocations", "TargetMaps"}

// An exportedAssociation that was only listed has no Name, which is that of its document.
type exportedAssociation struct {
	AssociationId string
	model.CreateAssociationRequest

	Date, LastUpdateAssociationDate, LastExecutionDate timestamp
}

// lastRun returns the time from which SSM's schedule counts. Creating or updating an association runs it.
func (e *exportedAssociation) lastRun(now time.Time) time.Time {
	if last := max(e.Date, e.LastUpdateAssociationDate, e.LastExecutionDate); last != 0 {
		return last.Time()
	}
	return now.UTC()
}

func (a *Account) convertAssociations() {
	for _, id := range sortedKeys(a.associations) {
		exported := a.associations[id]
		what := "the association " + cmp.Or(exported.AssociationName, id)
		if exported.Name == "" {
			a.skipUnexported(what, "describe-association")
			continue
		}
		converted, err := a.convertAssociation(exported)
		if err != nil {
			a.skip(hintOr(err, "write a replacement (docs/configure/desired-state.md)"), "%s: %v", what, err)
			continue
		}

		file := folder.AssociationFile{Association: *converted.Association, Destinations: folder.Destinations{"": converted.Destinations}}
		if !exported.ApplyOnlyAtCronInterval { // which already keeps a new version from running
			file.Association.ContinueFrom = exported.lastRun(a.now).Format(time.RFC3339)
			a.warn("when you want that again, remove the key from its file", "an association with ContinueFrom does not run when it is changed")
		}
		name := a.uniqueName(fleet.AssociationType, id, cmp.Or(exported.AssociationName, exported.AssociationId, "association"))
		a.into.AddConverted(fleet.AssociationType, name, file.Format())

		about := title(fleet.AssociationType, name)
		a.differs(about, "", converted.Notes...)
		a.differs(about, "", fieldNotes("CreateAssociation", exported.CreateAssociationRequest)...)
		a.noteDestinations(about, "", converted.Destinations)
		if file.Association.Schedule == fleet.ScheduleOnce {
			a.differs(about, `if another host needs it, "fleet state run" runs it on all of them`, onceNote(exported))
		}
	}
}

func onceNote(e *exportedAssociation) string {
	if e.LastExecutionDate == 0 {
		return "it has not run in SSM, and does not run on the hosts that the fleet has when you apply it"
	}
	return "it does not run on the hosts that the fleet has when you apply it, even if they match only later"
}

func (a *Account) convertAssociation(exported *exportedAssociation) (*ssmassociations.Converted, error) {
	fields := shapes.Convert[map[string]any](exported.CreateAssociationRequest)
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
	return converted, a.adoptTask(&converted.Association.Document, &converted.Association.Runbook)
}

// withStableStart returns an imported association with the ContinueFrom of the folder's, if that gives
// the same times. Otherwise each run in SSM would make a new version, which has no results yet. It
// returns any other item unchanged. inFolder may be nil.
func withStableStart(imported, inFolder *folder.Item) *folder.Item {
	if imported.Type != fleet.AssociationType || inFolder == nil {
		return imported
	}
	theirs, theirsErr := folder.ParseAssociationFile(imported.Content)
	ours, oursErr := folder.ParseAssociationFile(inFolder.Content)
	if theirsErr != nil || oursErr != nil || !association.Continues(&ours.Association) {
		return imported
	}
	lastRun, err := window.ParseTime(theirs.Association.ContinueFrom)
	if err != nil { // it is not set
		return imported
	}

	// SSM starts a rate(...) only roughly on time. For other schedules, the drift is 0.
	const tolerance = 2 * time.Minute
	theirs.Association.ContinueFrom = ours.Association.ContinueFrom
	latest := lastRun.Add(tolerance)
	if drift := latest.Sub(association.IntervalStart(&theirs.Association, latest)); drift > 2*tolerance {
		return imported
	}

	stable := *imported
	stable.Content = theirs.Format()
	return &stable
}
