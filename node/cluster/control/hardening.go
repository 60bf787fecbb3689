package control

// A scheduled scan that cannot start makes its hosts unknown, so its content must exist.

import (
	"fmt"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/scap"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// scansOf returns the content, profile and pinned digest of each hardening scan in a window or association.
func scansOf(typ string, content []byte) (scans [][3]string) {
	add := func(reference string, parameters map[string][]string) {
		text := func(name string) string { return strings.Join(parameters[name], "") }
		if name, _ := fleet.CutSelector(reference); name == document.HardeningScan && text("operation") != "Remove" && !strings.Contains(text("content")+text("profile")+text("sha256"), "{{") {
			scans = append(scans, [3]string{text("content"), text("profile"), text("sha256")})
		}
	}
	switch typ {
	case fleet.AssociationType:
		if a, err := association.Parse(content); err == nil {
			add(a.Document, a.Parameters)
		}
	case fleet.WindowType:
		if w, err := window.Parse(content); err == nil {
			for _, t := range w.Tasks {
				add(t.Document, t.Parameters)
			}
		}
	}
	return scans
}

func checkScans(v state.View, typ, name string, content []byte) error {
	for _, scan := range scansOf(typ, content) {
		stored, err := scap.ParseContent(currentContent(v, fleet.HardeningContentType, scan[0]))
		if err != nil {
			return fleet.Errorf(fleet.NotFound, "%s: there is no stored hardening content %.120q", name, scan[0]).WithHint("store it first: fleet hardening content put FILE")
		}
		if _, err := scap.FindProfile(stored.Profiles, scan[1]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		} else if scan[2] != "" && scan[2] != stored.SHA256 {
			return fleet.Errorf(fleet.Conflict, "%s: %s has the SHA-256 %s, not %.64s", name, scan[0], stored.SHA256, scan[2])
		}
	}
	return nil
}

func checkContentRemoval(v state.View, name string) error {
	for _, typ := range []string{fleet.WindowType, fleet.AssociationType} {
		for _, d := range v.Definitions(typ, "", "", 0) {
			for _, scan := range scansOf(typ, currentContent(v, typ, d.Name)) {
				if scan[0] == name {
					return fleet.Errorf(fleet.Conflict, "%s %s uses the hardening content %s", state.DefinitionNoun(typ), d.Name, name).WithHint("change or remove it first")
				}
			}
		}
	}
	return nil
}
