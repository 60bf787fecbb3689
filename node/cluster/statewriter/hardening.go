package statewriter

// This file ensures that the content of every scheduled hardening scan and hardening group exists.
// Without it, the scan could not start, and the status of its hosts would become unknown.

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

	tailoring, tailoringSHA256 string // both may be empty
}

// scansOf returns the hardening scans in a window, association or hardening group.
func scansOf(typ string, content []byte) (scans []hardeningScan) {
	add := func(reference string, parameters map[string][]string) {
		text := func(name string) string { return strings.Join(parameters[name], "") }
		name, _ := fleet.CutSelector(reference)
		if name != document.HardeningScan || text("operation") == "Remove" {
			return
		}

		scan := hardeningScan{content: text("content"), profile: text("profile"), sha256: text("sha256")}
		scan.tailoring, scan.tailoringSHA256 = text("tailoring"), text("tailoringSHA256")
		if strings.Contains(fmt.Sprint(scan.content, scan.profile, scan.sha256, scan.tailoring, scan.tailoringSHA256), "{{") {
			return // a reference has no value yet
		}
		scans = append(scans, scan)
	}

	switch typ {
	case fleet.HardeningGroupType:
		if g, err := scap.ParseGroup(content); err == nil {
			scans = append(scans, hardeningScan{content: g.Content, profile: g.Profile, tailoring: g.Tailoring})
		}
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

// checkScans rejects a definition with a scan that could not start.
func checkScans(v state.View, typ, name string, content []byte) error {
	for _, scan := range scansOf(typ, content) {
		if err := scan.check(v); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (scan hardeningScan) check(v state.View) error {
	content, err := storedHardeningFile(v, scan.content, scan.sha256)
	if err != nil {
		return err
	}
	if scan.tailoring == "" {
		_, err := scap.FindProfile(content.Profiles, scan.profile)
		return err
	}

	tailoring, err := storedHardeningFile(v, scan.tailoring, scan.tailoringSHA256)
	if err != nil {
		return err
	}
	_, err = scap.FindTailoredProfile(tailoring.Profiles, scan.profile)
	return err
}

// storedHardeningFile finds content or a tailoring file, which must have the digest sha256 unless that is empty.
func storedHardeningFile(v state.View, name, sha256 string) (*scap.Content, error) {
	stored, err := scap.ParseContent(currentContent(v, fleet.HardeningContentType, name))
	if err != nil {
		return nil, fleet.Errorf(fleet.NotFound, "there is no stored hardening content %.120q", name).
			WithHint("store it first: fleet hardening content put FILE")
	}
	if sha256 != "" && sha256 != stored.SHA256 {
		return nil, fleet.Errorf(fleet.Conflict, "%s has the SHA-256 %s, not %.64s", name, stored.SHA256, sha256)
	}
	return stored, nil
}

// checkContentRemoval protects hardening content that a scheduled scan or a group uses.
func checkContentRemoval(v state.View, name string) error {
	for _, typ := range []string{fleet.WindowType, fleet.AssociationType, fleet.HardeningGroupType} {
		for _, d := range v.DefinitionsOfType(typ) {
			for _, scan := range scansOf(typ, currentContent(v, typ, d.Name)) {
				if scan.content == name || scan.tailoring == name {
					return fleet.Errorf(fleet.Conflict, "%s %s uses the hardening content %s", state.DefinitionNoun(typ), d.Name, name).
						WithHint("change or remove it first")
				}
			}
		}
	}
	return nil
}
