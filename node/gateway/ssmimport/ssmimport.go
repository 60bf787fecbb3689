// Package ssmimport converts the export of an AWS account into definitions, for "fleet import --account".
//
// The AWS CLI spreads one object over several outputs, which refer to each other by ID: a window, its
// targets and each of its tasks, for example. An Account therefore collects all files first. Then:
//
//  1. Convert translates them with the gateway's code, which also supplies the gateway's warnings.
//  2. Merge combines the result with the folder, keeps the user's edits, and holds back what the fleet
//     would reject.
//  3. Save writes the record that lets the next import tell those edits from changes in the account.
//
// Only Store contacts a fleet. Nothing is dropped silently: whatever a listing names is either imported
// or in the Summary, with the reason.
package ssmimport

import (
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/objects"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
)

// ExportScript is the shell script that writes the files which an Account reads.
//
//go:embed export-ssm.sh
var ExportScript string

// An Account collects exported objects, and adds their definitions to an import.
type Account struct {
	// SessionDocuments is set by Convert. Folders cannot hold them, so the caller stores them in the fleet.
	SessionDocuments []*folder.Item

	export
	into   *folder.Import
	dir    string // the folder, or ""
	now    time.Time
	record *record

	names   map[string][]string // those in use, by definition type
	adopted map[string]adoption // by NAME:VERSION in SSM

	// formerPlaintext has the digests of the values that an import wrote to the folder, and that SSM has
	// made secrets since, by Item.Key.
	formerPlaintext map[string]string

	edits, gone []folder.Note
	titles      map[string]string // the label in the summary of each imported definition, by its title
	drafts      map[string][]byte // by Item.Key; nil removes the draft
	runs        []Run
}

// New returns an Account that receives the AWS CLI's outputs among the files of im, for the folder dir.
func New(im *folder.Import, dir string, now time.Time) (*Account, error) {
	r, err := readRecord(dir)
	if err != nil {
		return nil, err
	}

	a := &Account{
		export: newExport(),
		into:   im,
		dir:    dir,
		now:    now,
		record: r,

		names:   map[string][]string{},
		adopted: map[string]adoption{},
		titles:  map[string]string{},
		drafts:  map[string][]byte{},

		formerPlaintext: map[string]string{},
	}
	im.Claim = a.read
	return a, nil
}

// Convert adds the definitions and notes to the import. Call it once, after the last file.
func (a *Account) Convert() error {
	a.reserveNames(folder.Baseline, sortedKeys(a.baselines))
	a.reserveNames(fleet.WindowType, sortedKeys(a.windows))
	a.reserveNames(fleet.AssociationType, sortedKeys(a.associations))

	if err := a.convertDocuments(); err != nil {
		return err
	}
	if err := a.convertBaselines(); err != nil {
		return err
	}
	a.convertWindows()
	a.convertAssociations()
	return nil
}

// reserveNames keeps the names that earlier imports gave to objects which are still in the export.
func (a *Account) reserveNames(typ string, ids []string) {
	for _, id := range ids {
		if name := a.record.Names[keyOf(typ, id)]; name != "" {
			a.names[typ] = append(a.names[typ], name)
		}
	}
}

// uniqueName returns the name for the object with an ID. In SSM, several objects can have the same one.
// An object keeps its first name, or another one would inherit its edits, and a renamed one would run twice.
func (a *Account) uniqueName(typ, id, wanted string) string {
	name := a.record.Names[keyOf(typ, id)]
	if name == "" {
		name = objects.FreeName(wanted, a.names[typ])
		a.names[typ] = append(a.names[typ], name)
		a.record.setName(typ, id, name)
	}

	if name != wanted {
		a.differs(title(typ, name), "", "its name in SSM is "+wanted)
	}
	return name
}

func keyOf(typ, name string) string { return (&folder.Item{Type: typ, Name: name}).Key() }

// title names a definition in the summary, as in "window nightly".
func title(typ, name string) string { return definitions.TypeName(typ) + " " + name }

func (a *Account) skip(next, format string, args ...any) {
	a.into.Left = append(a.into.Left, folder.Note{Text: fmt.Sprintf(format, args...), Next: next})
}

func (a *Account) warn(next, format string, args ...any) {
	a.into.Warnings = append(a.into.Warnings, folder.Note{Text: fmt.Sprintf(format, args...), Next: next})
}

// differs reports how the definition with the title about behaves differently than in SSM.
func (a *Account) differs(about, next string, texts ...string) {
	for _, text := range texts {
		a.into.Warnings = append(a.into.Warnings, folder.Note{About: about, Text: text, Next: next})
	}
}

// skipUnexported reports an object that a listing names, but that no file describes.
func (a *Account) skipUnexported(what, command string) {
	a.skip(nextImport(command), "%s: the export only lists it", what)
}

func nextImport(command string) string {
	return fmt.Sprintf(`add the output of "aws ssm %s", and import again`, command)
}

// sortedKeys makes the result independent of the order of the files.
func sortedKeys[T any](m map[string]T) []string {
	return slices.Sorted(maps.Keys(m))
}
