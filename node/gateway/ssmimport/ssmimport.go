// Package ssmimport converts the export of an AWS account into definitions, for "fleet import --account".
//
// The AWS CLI spreads one object over several outputs, which refer to each other by ID: a window, its
// targets and each of its tasks, for example. An Account therefore collects all files first, and
// converts them afterward. It uses the gateway's translations, so an imported object behaves like one
// that was created through the AWS API. It never contacts a fleet.
//
// Nothing is dropped silently. Whatever a listing names is either imported or reported, with the reason.
package ssmimport

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/gateway/objects"
	"fleet/node/spec/folder"
)

// An Account collects exported objects, and adds their definitions to an import.
type Account struct {
	// SessionDocuments is set by Convert. Folders cannot hold them, so the caller stores them in the fleet.
	SessionDocuments []*folder.Item

	export
	into  *folder.Import
	names map[string][]string // those in use, by definition type
}

// New returns an Account that receives the AWS CLI's outputs among the files of im.
func New(im *folder.Import) *Account {
	a := &Account{export: newExport(), into: im, names: map[string][]string{}}
	im.Claim = a.read
	return a
}

// Convert adds the definitions and notes to the import. Call it once, after the last file.
func (a *Account) Convert(now time.Time) error {
	a.convertDocuments(now)
	if err := a.convertBaselines(); err != nil {
		return err
	}
	a.convertWindows()
	a.convertAssociations()

	a.warn("see docs/start/migrating.md", "managed nodes, tags, IAM roles, service settings and history are not imported")
	return nil
}

// uniqueName reserves a name for a definition. In SSM, several objects can have the same one.
func (a *Account) uniqueName(typ, wanted string) string {
	name := objects.FreeName(wanted, a.names[typ])
	a.names[typ] = append(a.names[typ], name)
	if name != wanted {
		a.warn("give it a unique name in AWS, or a later import may number it differently", "%s is imported as %s", wanted, name)
	}
	return name
}

func (a *Account) skip(next, format string, args ...any) {
	a.into.Left = append(a.into.Left, folder.Note{Text: fmt.Sprintf(format, args...), Next: next})
}

func (a *Account) warn(next, format string, args ...any) {
	a.into.Warnings = append(a.into.Warnings, folder.Note{Text: fmt.Sprintf(format, args...), Next: next})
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
