package ssmimport

// This file recognizes the outputs of the AWS CLI by their top-level keys, and indexes their objects.

import (
	"cmp"
	"encoding/json"
	"time"

	"fleet/node/document"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
)

// export has an account's objects, by AWS's ID. An object that was only listed has no details.
type export struct {
	documents    map[string]*exportedDocument // by name
	baselines    map[string]*exportedBaseline
	windows      map[string]*exportedWindow
	associations map[string]*exportedAssociation

	parametersModified map[string]timestamp // by name; package folder imports their values

	defaultsKnown bool // a file states which baselines are defaults
}

func newExport() export {
	return export{
		documents:    map[string]*exportedDocument{},
		baselines:    map[string]*exportedBaseline{},
		windows:      map[string]*exportedWindow{},
		associations: map[string]*exportedAssociation{},

		parametersModified: map[string]timestamp{},
	}
}

// entry returns the object with an ID, and adds it if it is new.
func entry[T any](all map[string]*T, id string) *T {
	if all[id] == nil {
		all[id] = new(T)
	}
	return all[id]
}

// A timestamp is in seconds since 1970. The AWS CLI prints a number or ISO 8601, depending on its
// version and settings.
type timestamp int64

func (t *timestamp) UnmarshalJSON(text []byte) error {
	var seconds float64
	if json.Unmarshal(text, &seconds) == nil {
		*t = timestamp(seconds)
		return nil
	}

	var iso time.Time
	if err := json.Unmarshal(text, &iso); err != nil {
		return err
	}
	*t = timestamp(iso.Unix())
	return nil
}

func (t timestamp) Time() time.Time { return time.Unix(int64(t), 0).UTC() }

// output has the fields by which all supported outputs are recognized. It avoids the model's types
// with timestamps, whose format depends on the CLI's version and settings.
type output struct {
	Kind      string // only fleet's own files have it
	NextToken string

	// These are in the outputs that describe one object.
	Name, DocumentType, DocumentVersion, Content string
	AttachmentsContent                           []struct{ Name string }
	Document                                     *struct{ Name, DefaultVersion, LatestVersion, TargetType string }
	BaselineId, WindowId, WindowTaskId           string
	NextExecutionTime                            string
	AssociationDescription                       *exportedAssociation

	// These are listings.
	DocumentIdentifiers []struct{ Name string }
	BaselineIdentities  []model.PatchBaselineIdentity
	Mappings            []model.PatchGroupPatchBaselineMapping
	WindowIdentities    []struct{ WindowId, Name string }
	Targets             []model.MaintenanceWindowTarget
	Tasks               []model.MaintenanceWindowTask
	WindowExecutions    []struct {
		WindowId  string
		StartTime timestamp
	}
	Associations          []struct{ AssociationId, AssociationName string }
	ResourceDataSyncItems []struct{ SyncName string }
	ActivationList        []struct{ ActivationId string }
}

// read indexes one file. It does not claim those that package folder imports, such as parameters.
func (a *Account) read(source string, text []byte) (claimed bool, _ error) {
	var out output
	err := json.Unmarshal(text, &out) // after a type mismatch, the other fields are still decoded
	if out.Kind != "" {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	a.readParameterDates(text)

	switch {
	case out.DocumentType != "" && out.Name != "":
		return true, a.addVersion(source, &out)
	case out.Document != nil && out.Document.Name != "":
		d := entry(a.documents, document.NameOf(out.Document.Name))
		d.defaultVersion = out.Document.DefaultVersion
		d.latestVersion = out.Document.LatestVersion
		d.targetType = out.Document.TargetType
	case out.WindowTaskId != "":
		return true, json.Unmarshal(text, a.window(out.WindowId).task(out.WindowTaskId))
	case out.WindowId != "":
		w := a.window(out.WindowId)
		w.name = out.Name
		w.details = text
		w.nextRun = out.NextExecutionTime
	case out.BaselineId != "" && out.Name != "":
		b := a.baseline(out.BaselineId)
		b.name = out.Name
		b.details = text
	case out.BaselineId != "":
		// The outputs of get-default-patch-baseline and get-patch-baseline-for-patch-group look alike.
		a.skip(nextImport("describe-patch-baselines"), "%s: it has only the ID of a baseline", source)
	case out.AssociationDescription != nil:
		id := cmp.Or(out.AssociationDescription.AssociationId, source)
		a.associations[id] = out.AssociationDescription
	default:
		claimed = a.readListing(&out)
		if claimed && out.NextToken != "" {
			a.warn("export again without --max-items or --no-paginate", "%s: the export is truncated: it has a NextToken", source)
		}
		return claimed, nil
	}
	return true, nil
}

// readParameterDates ignores a file in which Parameters is not a listing of parameters.
func (e *export) readParameterDates(text []byte) {
	var listing struct {
		Parameters []struct {
			Name             string
			LastModifiedDate timestamp
		}
	}
	if json.Unmarshal(text, &listing) != nil {
		return
	}
	for _, p := range listing.Parameters {
		e.parametersModified[p.Name] = max(e.parametersModified[p.Name], p.LastModifiedDate)
	}
}

// readListing indexes a listing, which may be empty, and reports whether out is one.
func (a *Account) readListing(out *output) bool {
	switch {
	case out.DocumentIdentifiers != nil:
		for _, listed := range out.DocumentIdentifiers {
			entry(a.documents, document.NameOf(listed.Name))
		}

	case out.BaselineIdentities != nil:
		a.defaultsKnown = true
		for _, listed := range out.BaselineIdentities {
			a.listBaseline(&listed)
		}
	case out.Mappings != nil:
		for _, mapping := range out.Mappings {
			if mapping.BaselineIdentity != nil {
				b := a.listBaseline(mapping.BaselineIdentity)
				b.groups = append(b.groups, mapping.PatchGroup)
			}
		}

	case out.WindowIdentities != nil:
		for _, listed := range out.WindowIdentities {
			a.window(listed.WindowId).name = listed.Name
		}
	case out.Targets != nil:
		for _, listed := range out.Targets {
			a.window(listed.WindowId).targets[listed.WindowTargetId] = listed
		}
	case out.Tasks != nil:
		// This listing omits TaskInvocationParameters, so it is not enough to import a task.
		for _, listed := range out.Tasks {
			a.window(listed.WindowId).task(listed.WindowTaskId).Name = listed.Name
		}
	case out.WindowExecutions != nil:
		for _, listed := range out.WindowExecutions {
			w := a.window(listed.WindowId)
			w.lastRun = max(w.lastRun, listed.StartTime)
		}

	case out.Associations != nil:
		for _, listed := range out.Associations {
			entry(a.associations, listed.AssociationId).AssociationName = listed.AssociationName
		}

	case out.ResourceDataSyncItems != nil:
		for _, listed := range out.ResourceDataSyncItems {
			a.skip("create it with: fleet notify put NAME --s3 URL --s3-inventory",
				"the resource data sync %s: it needs an access key for its bucket", listed.SyncName)
		}
	case out.ActivationList != nil:
		for _, listed := range out.ActivationList {
			a.skip("create one with: fleet activation create", "the activation %s: its code works only with AWS", listed.ActivationId)
		}
	default:
		return false
	}
	return true
}

// baseline returns the baseline with an ID or ARN.
func (e *export) baseline(id string) *exportedBaseline {
	return entry(e.baselines, objects.Baseline.WithoutARN(id))
}

func (e *export) listBaseline(listed *model.PatchBaselineIdentity) *exportedBaseline {
	b := e.baseline(listed.BaselineId)
	b.name = listed.BaselineName
	b.isDefault = b.isDefault || listed.DefaultBaseline
	return b
}

func (e *export) window(id string) *exportedWindow {
	if e.windows[id] == nil {
		e.windows[id] = &exportedWindow{
			targets: map[string]model.MaintenanceWindowTarget{},
			tasks:   map[string]*exportedTask{},
		}
	}
	return e.windows[id]
}
