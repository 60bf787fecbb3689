// Package snaps finds the snaps of a Linux host. It reads snapd's files, so snapd need not be running.
// A parameter root is the host's root directory, which is "/" except in tests.
package snaps

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/bounded"
	"fleet/node/lib/datafile"
)

// Paths of snapd.
const (
	// StateFile changes whenever a snap is installed, refreshed, reverted or removed.
	StateFile = "/var/lib/snapd/state.json"

	imageDir = "/var/lib/snapd/snaps" // has a file NAME_REVISION.snap for each revision
)

// mountDirs are where snaps are mounted: on Ubuntu and Debian, and on other systems.
var mountDirs = []string{"/snap", "/var/lib/snapd/snap"}

// mountDir returns the item of mountDirs that the host has, or "".
func mountDir(root string) string {
	for _, dir := range mountDirs {
		if _, err := os.Stat(filepath.Join(root, dir)); err == nil {
			return dir
		}
	}
	return ""
}

// ExtendPath appends the programs of snaps to a search path if the host has snapd, as systemd does for services.
func ExtendPath(root, path string) string {
	if dir := mountDir(root); dir != "" {
		return path + ":" + dir + "/bin"
	}
	return path
}

// Names returns the sorted names of the installed snaps.
func Names(root string) (names []string) {
	files, _ := os.ReadDir(filepath.Join(root, imageDir)) //nolint:errcheck // most hosts have no snaps
	for _, f := range files {
		if end := strings.LastIndexByte(f.Name(), '_'); end > 0 && strings.HasSuffix(f.Name(), ".snap") {
			names = append(names, f.Name()[:end])
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Snap is the revision of a snap that is in use.
type Snap struct {
	Name, Revision string

	// These come from the snap itself, so they are empty if it is disabled or not mounted.
	Version, Summary, Type, Architecture string
}

// List describes the installed snaps.
func List(root string) (all []Snap) {
	for _, name := range Names(root) {
		s := Snap{Name: name}
		current := filepath.Join(root, mountDir(root), name, "current")
		s.Revision, _ = os.Readlink(current) //nolint:errcheck // a disabled snap has none

		if text, err := bounded.ReadFile(filepath.Join(current, "meta/snap.yaml"), maxMetadata); err == nil {
			s.readMetadata(text)
		}
		all = append(all, s)
	}
	return all
}

// maxMetadata limits snap.yaml, in bytes.
const maxMetadata = 1 << 20

// readMetadata sets the fields that come from snap.yaml, unless that is invalid.
func (s *Snap) readMetadata(text []byte) {
	root, err := datafile.Parse(text, datafile.Options{MaxSize: maxMetadata})
	if err != nil {
		return
	}
	for _, field := range root.Pairs {
		switch field.Key {
		case "version":
			s.Version = field.Value.Text
		case "summary":
			s.Summary = field.Value.Text
		case "type":
			s.Type = field.Value.Text
		case "architectures":
			var names []string
			for _, item := range field.Value.Items {
				names = append(names, item.Text)
			}
			s.Architecture = strings.Join(names, ",")
		}
	}
}
