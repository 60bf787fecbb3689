package wua

import (
	"cmp"
	"strings"
	"time"

	"fleet/node/system/com"
)

// Update is an update as one search saw it.
type Update struct {
	ID             string   // a GUID in lower case
	Title          string   // in the host's language
	KBs            []string // numbers, without "KB"
	Bulletins      []string
	CVEs           []string // often absent
	Classification string   // SecurityUpdates, ...; empty if it has none
	Severity       string   // MSRC rating; empty if unrated
	Products       []string
	Families       []string
	Application    bool      // it has a product family, and none of its families is Windows
	Published      time.Time // publication time on the update server
	Supersedes     []string  // update IDs

	Installed     bool
	PendingReboot bool // Installed may be false until the reboot
	Hidden        bool
	NeedsEULA     bool
	MayReboot     bool
	Exclusive     bool // must be installed alone, like a servicing stack update

	interactive bool
	object      com.Object
}

// Category names are translated, so categories are recognized by ID.
const windowsFamily = "6964aab4-c5b5-43bd-a17d-ffb4346a8e1d"

var classifications = map[string]string{
	"e6cf1350-c01b-414d-a61f-263d14d133b4": "CriticalUpdates",
	"e0789628-ce08-4437-be74-2495b842f43b": "DefinitionUpdates",
	"ebfc1fc5-71a4-4f7b-9aca-3b9a503104a0": "Drivers",
	"b54e7d24-7add-428f-8b75-90a396fa584f": "FeaturePacks",
	"0fa1201d-4330-4fa8-8ae9-b877473b6441": "SecurityUpdates",
	"68c5b0a3-d1a6-4553-ae49-01d3a7827828": "ServicePacks",
	"b4832bd8-e735-4761-8daf-37f882276dab": "Tools",
	"28bc880e-0592-4cbf-8f95-c79b17911d5f": "UpdateRollups",
	"cd5ffd1e-e932-4e3a-bf74-18bf0b1bbd83": "Updates",
	"3689bdc8-b205-4af4-8d4a-a63924c5e9d5": "Upgrades",
}

func readUpdate(c *com.Calls, o com.Object) *Update {
	u := &Update{
		ID:            strings.ToLower(com.Value[string](c, c.Object(o, com.Get, "Identity"), "UpdateID")),
		Title:         com.Value[string](c, o, "Title"),
		KBs:           list[string](c, o, "KBArticleIDs"),
		Bulletins:     list[string](c, o, "SecurityBulletinIDs"),
		CVEs:          list[string](c, o, "CveIDs"),
		Severity:      com.Value[string](c, o, "MsrcSeverity"),
		Published:     com.Value[time.Time](c, o, "LastDeploymentChangeTime"),
		Installed:     com.Value[bool](c, o, "IsInstalled"),
		PendingReboot: com.Value[bool](c, o, "RebootRequired"),
		Hidden:        com.Value[bool](c, o, "IsHidden"),
		NeedsEULA:     !com.Value[bool](c, o, "EulaAccepted"),
		MayReboot:     true,
		object:        o,
	}
	for _, id := range list[string](c, o, "SupersededUpdateIDs") {
		u.Supersedes = append(u.Supersedes, strings.ToLower(id))
	}
	u.readCategories(c)

	// Ignore errors here: some updates have no InstallationBehavior, and compliance does not depend on it.
	optional := newCalls()
	behavior := optional.Object(o, com.Get, "InstallationBehavior")
	if reboot := com.Value[int32](optional, behavior, "RebootBehavior"); optional.Err == nil {
		u.MayReboot = reboot != irbNeverReboots
	}
	u.Exclusive = com.Value[int32](optional, behavior, "Impact") == iiRequiresExclusiveHandling
	u.interactive = com.Value[bool](optional, behavior, "CanRequestUserInput")
	return u
}

// readCategories sets Classification, Products, Families and Application.
func (u *Update) readCategories(c *com.Calls) {
	text := func(category com.Object, property string) string { return com.Value[string](c, category, property) }
	id := func(category com.Object) string { return strings.ToLower(text(category, "CategoryID")) }

	forWindows := false
	for _, category := range list[com.Object](c, u.object, "Categories") {
		// A product family is either listed itself, or is the parent of a listed product.
		family := category
		switch text(category, "Type") {
		case "UpdateClassification":
			// The translated name is a last resort, which never replaces an earlier classification.
			standardName := classifications[id(category)]
			u.Classification = cmp.Or(standardName, u.Classification, text(category, "Name"))
		case "Product":
			u.Products = append(u.Products, text(category, "Name"))
			family = c.Object(category, com.Get, "Parent")
		}

		if family != nil && text(family, "Type") == "ProductFamily" {
			u.Families = append(u.Families, text(family, "Name"))
			forWindows = forWindows || id(family) == windowsFamily
		}
	}
	u.Application = len(u.Families) > 0 && !forWindows
}

// list reads a property that is a collection. Null is empty.
func list[T any](c *com.Calls, o com.Object, name string) (all []T) {
	collection := c.Object(o, com.Get, name)
	if collection == nil {
		return nil
	}
	for i := range com.Value[int32](c, collection, "Count") {
		all = append(all, com.Value[T](c, collection, "Item", i))
	}
	return all
}
