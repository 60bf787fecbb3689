package statewriter

// This file ensures that the content of every scheduled hardening scan exists. Without it, the
// scan could not start, and the status of its hosts would become unknown.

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

// A hardeningScan holds the parameters of a scheduled scan.
type hardeningScan struct {
	content string
	profile string
	sha256  string // the pinned digest of the content, if any
}

// scansOf returns the hardening scans in a window or association.
func scansOf(typ string, content []byte) (scans []hardeningScan) {
	add := func(reference string, parameters map[string][]string) {
		text := func(name string) string { return strings.Join(parameters[name], "") }
		name, _ := fleet.CutSelector(reference)
		if name != document.HardeningScan || text("operation") == "Remove" {
			return
		}

		scan := hardeningScan{content: text("content"), profile: text("profile"), sha256: text("sha256")}
		if strings.Contains(scan.content+scan.profile+scan.sha256, "{{") {
			return // a reference has no value yet
		}
		scans = append(scans, scan)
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

// checkScans rejects a window or association with a scan that could not start.
func checkScans(v state.View, typ, name string, content []byte) error {
	for _, scan := range scansOf(typ, content) {
		stored, err := scap.ParseContent(currentContent(v, fleet.HardeningContentType, scan.content))
		if err != nil {
			return fleet.Errorf(fleet.NotFound, "%s: there is no stored hardening content %.120q", name, scan.content).
				WithHint("store it first: fleet hardening content put FILE")
		}
		if _, err := scap.FindProfile(stored.Profiles, scan.profile); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if scan.sha256 != "" && scan.sha256 != stored.SHA256 {
			return fleet.Errorf(fleet.Conflict, "%s: %s has the SHA-256 %s, not %.64s", name, scan.content, stored.SHA256, scan.sha256)
		}
	}
	return nil
}

// checkContentRemoval protects hardening content that a scheduled scan uses.
func checkContentRemoval(v state.View, name string) error {
	for _, typ := range []string{fleet.WindowType, fleet.AssociationType} {
		for _, d := range v.DefinitionsOfType(typ) {
			for _, scan := range scansOf(typ, currentContent(v, typ, d.Name)) {
				if scan.content == name {
					return fleet.Errorf(fleet.Conflict, "%s %s uses the hardening content %s", state.DefinitionNoun(typ), d.Name, name).
						WithHint("change or remove it first")
				}
			}
		}
	}
	return nil
}
