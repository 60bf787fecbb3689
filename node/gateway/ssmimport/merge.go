package ssmimport

// This file decides what an import writes to its folder. A definition that cannot go there as the account
// has it becomes a "draft": a file beside the others, with an extension that "fleet apply" ignores.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/operator/folders"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// A candidate is an imported definition on its way into the folder.
type candidate struct {
	merge
	imported *folder.Item
	inFolder *folder.Item // nil if it is new
	problem  string       // why the fleet would reject it
}

// Merge changes a planned import so that it keeps the user's edits, and so that the folder can be applied.
func (a *Account) Merge(x *folders.Edit) {
	if x.Folder == nil {
		return
	}

	before := map[string]*folder.Item{}
	for _, item := range x.Folder.Items {
		before[item.Key()] = item
	}
	for _, item := range x.Remove {
		delete(before, item.Key())
		if a.record.Definitions[item.Key()].InFolder && !a.record.isEdited(item) {
			a.formerPlaintext[item.Key()] = fleet.Sum(item.Content).String()
		}
	}

	var candidates []*candidate
	imported := map[string]bool{}
	for _, item := range x.Items {
		imported[item.Key()] = true
		if c := a.candidateOf(item, before); c != nil {
			candidates = append(candidates, c)
		}
	}

	after := a.checkCandidates(candidates, before)
	x.Items = nil
	for _, c := range candidates {
		if c.problem != "" {
			a.reject(c)
			continue
		}
		a.accept(c, after)
		x.Items = append(x.Items, c.item)
	}
	a.noteLeftovers(imported, before)
	a.noteStoredLeftovers()
}

// candidateOf returns nil if the folder stays as it is.
func (a *Account) candidateOf(imported *folder.Item, before map[string]*folder.Item) *candidate {
	key := imported.Key()
	recorded, hasRecord := a.record.Definitions[key]
	imported = withStableStart(imported, before[key])
	c := &candidate{imported: imported, inFolder: before[key]}

	switch {
	case a.into.OnlyLists(key) && hasRecord: // its value is the folder's, and may be an edit
		return nil
	case c.inFolder == nil && recorded.InFolder && len(before) > 0: // an emptied folder starts over
		a.noteEdit(imported, a.draft(imported, "to restore it, rename"), "you deleted it, so it is not imported again")
		return nil
	case c.inFolder == nil:
		c.merge = merge{item: imported, base: digestsOf(imported)}
	case hasRecord:
		c.merge = mergeParts(recorded.Parts, c.inFolder, imported)
	default:
		c.merge = mergeParts(assumedBase(c.inFolder, imported), c.inFolder, imported)
	}
	return c
}

func (a *Account) accept(c *candidate, after *plannedFolder) {
	key := c.item.Key()
	recorded, hasRecord := a.record.Definitions[key]
	a.record.Definitions[key] = recordedItem{Parts: c.base, InFolder: true, Draft: recorded.Draft}
	a.titles[title(c.item.Type, c.item.Name)] = definition.Of(c.item.Type).Plural()
	a.drafts[key] = nil

	a.noteSideEffects(c)
	if len(c.kept) > 0 {
		a.noteEdit(c.item, "", "kept your "+strings.Join(c.kept, ", "))
	}
	if len(c.conflicts) > 0 {
		a.noteEdit(c.item, a.draft(c.imported, "compare it with"), "kept your "+strings.Join(c.conflicts, ", ")+", which has also changed in SSM")
	}
	if !hasRecord && c.inFolder != nil {
		had := digestsOf(c.inFolder)
		replaced := slices.DeleteFunc(c.updated, func(part string) bool { return had[part] == "" })
		if len(replaced) > 0 {
			a.noteEdit(c.item, "no import has recorded it, so check with git diff that you lost no edit", "replaced its "+strings.Join(replaced, ", "))
		}
	}
	a.describeJob(c.item, after)
}

// noteSideEffects reports the updates of a file that do not have the effect that the user may expect.
func (a *Account) noteSideEffects(c *candidate) {
	about := title(c.item.Type, c.item.Name)

	if c.item.Type == folder.Parameter && len(a.record.Stored[c.item.Key()].Versions) > 0 && c.inFolder == nil {
		a.differs(about, "before you apply the folder, remove the secret with: fleet param rm NAME",
			"it is no longer a SecureString in SSM, but an earlier import stored it in the fleet as a secret")
	}

	// Switching a window over disables it in SSM. Pausing it here too would stop it altogether.
	if slices.Contains(c.updated, "Paused") && c.base["Paused"] != "" {
		a.differs(about, "if you have switched it over to fleet, remove Paused from its file before you apply it", "this import pauses it")
	}
	if slices.Contains(c.updated, "Destinations") && c.base["Destinations"] == "" {
		a.differs(about, `add "Destinations: {}" to its file`, "it no longer has a bucket or topic in SSM, but keeps those that you have applied")
	}
}

func (a *Account) reject(c *candidate) {
	what := "the " + title(c.item.Type, c.item.Name)
	if c.inFolder != nil {
		// The record stays, so that the next import tries the change again.
		a.skip(a.draft(c.item, "correct and copy over its file"), "the change to %s: %s", what, c.problem)
		return
	}

	recorded := a.record.Definitions[c.item.Key()]
	a.record.Definitions[c.item.Key()] = recordedItem{Parts: c.base, Draft: recorded.Draft}
	a.skip(a.draft(c.item, "fix that, and change the extension to .yaml in"), "%s: %s", what, c.problem)
}

func (a *Account) noteEdit(item *folder.Item, next, text string) {
	a.edits = append(a.edits, folder.Note{About: title(item.Type, item.Name), Text: text, Next: next})
}

// noteLeftovers reports what earlier imports wrote, and this one does not have. Deleting it is up to the
// user, because the export may be incomplete.
func (a *Account) noteLeftovers(imported map[string]bool, before map[string]*folder.Item) {
	for _, key := range sortedKeys(a.record.Definitions) {
		item := before[key]
		switch {
		case imported[key]:
		case item == nil:
			a.drafts[key] = nil
			recorded := a.record.Definitions[key]
			a.record.Definitions[key] = recordedItem{Draft: recorded.Draft} // Save deletes it with its draft
		default:
			a.noteLeftover(item)
		}
	}
}

func (a *Account) noteLeftover(item *folder.Item) {
	const nextDelete = `delete it from the folder, and run "fleet apply --prune"`
	note := func(why, next string) {
		a.gone = append(a.gone, folder.Note{About: title(item.Type, item.Name), Text: why + ", but it is still in " + item.File, Next: next})
	}

	switch {
	case a.into.Names(item.Key()) || a.documents[item.Name] != nil || slices.Contains(a.names[item.Type], item.Name):
		note("it was left out this time", `keep it, and see why under "Left out"`)
	case a.isCopyOfVersion(item) && a.record.isEdited(item):
		a.noteEdit(item, "repeat the edit in the document that they use, and delete "+item.File,
			"your edit no longer applies to the imported jobs, which now use another document")
	case a.isCopyOfVersion(item):
		note("no imported job uses this copy any more", nextDelete)
	default:
		note("the export no longer has it", nextDelete)
	}
}

// draftPath returns "" for a definition that has no file of its own.
func (a *Account) draftPath(key string) string {
	typ, name, _ := strings.Cut(key, " ")
	t, err := definition.ByName(typ)
	if err != nil || typ == folder.Parameter || typ == fleet.GrantType || strings.ContainsAny(name, `/\`) {
		return ""
	}
	return filepath.Join(a.dir, t.Dir, name+".draft")
}

// draft plans to write the draft of an item, and returns the next step: action, followed by the path.
func (a *Account) draft(item *folder.Item, action string) string {
	path := a.draftPath(item.Key())
	if path == "" {
		return "to use the value from SSM, copy it into the folder"
	}
	a.drafts[item.Key()] = item.Content
	return action + " " + path
}

// Save writes the drafts and the record. Call it once the folder is written.
func (a *Account) Save() error {
	for _, key := range sortedKeys(a.drafts) {
		if err := a.saveDraft(key, a.drafts[key]); err != nil {
			return err
		}
		if a.record.Definitions[key].Parts == nil && a.drafts[key] == nil {
			delete(a.record.Definitions, key)
		}
	}
	return a.record.write(a.dir)
}

// saveDraft writes a draft, or removes it if content is nil. It leaves one that the user has edited.
func (a *Account) saveDraft(key string, content []byte) error {
	recorded := a.record.Definitions[key]
	path := a.draftPath(key)
	if path == "" || (content == nil && recorded.Draft == "") {
		return nil
	}

	existing, err := bounded.ReadFile(path, folder.MaxFile)
	exists := !errors.Is(err, fs.ErrNotExist)
	if exists && err != nil {
		return err
	}
	if exists && digestOf(string(existing)) != recorded.Draft {
		a.edits = append(a.edits, folder.Note{Text: "kept your " + path + ", which no import updates"})
		return nil
	}

	recorded.Draft = ""
	if content != nil {
		recorded.Draft = digestOf(string(content))
	}
	a.record.Definitions[key] = recorded

	switch {
	case content != nil:
		return writeFile(path, content)
	case exists:
		return os.Remove(path)
	}
	return nil
}
