package patchscan

import (
	"fmt"
	"strings"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/wua"
)

// CatalogueFile, if it is in the patch directory, replaces the host's update server.
const CatalogueFile = "wsusscn2.cab"

// WindowsSource is where a Windows host searches for updates.
type WindowsSource wua.Source

// Offline reports whether the source is a CatalogueFile, which has no update files.
func (s WindowsSource) Offline() bool { return s.Catalogue != "" }

// Name identifies the source in messages.
func (s WindowsSource) Name() string {
	switch {
	case s.Offline():
		return CatalogueFile
	case s.WSUS:
		return "WSUS"
	}
	return "Windows Update"
}

// UpdateTarget names an update by its KB. Updates have no version, so the title takes its
// place, with the start of the ID because a reissue keeps both KB and title.
func UpdateTarget(u *wua.Update) patchspec.Target {
	name := u.ID
	if len(u.KBs) > 0 {
		name = "KB" + u.KBs[0]
	}
	title := textlist.OneSpace(strings.Replace(u.Title, "("+name+")", "", 1))
	return patchspec.Target{Name: name, Version: fmt.Sprintf("%s [%.8s]", title, u.ID)}
}

// UpdatePresent reports whether an update is installed, or only waits for a reboot.
func UpdatePresent(u *wua.Update) bool { return u.Installed || u.PendingReboot }
