package scap

// A tailoring file adds profiles to content. Each usually extends one of the content's profiles,
// selects or deselects rules, and sets the values that rules compare with. oscap gets the file
// unchanged. It is read here only to reject what oscap would ignore.

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/textlist"
)

const tailoringElement = "Tailoring"

// Tailoring describes a tailoring file.
type Tailoring struct {
	Profiles []string // full IDs

	extends map[string]string   // the base of each profile, or ""
	needs   map[string][]string // the IDs of the items that each profile selects or changes
}

// IsTailoring reports whether r starts like a tailoring file.
func IsTailoring(r io.Reader) bool {
	root := ""
	_ = walk(r, func(_ *xml.Decoder, e *xml.StartElement) error { //nolint:errcheck // root is then empty
		root = e.Name.Local
		return io.EOF
	})
	return root == tailoringElement
}

// tailoredProfile is a Profile element of a tailoring file.
type tailoredProfile struct {
	ID      string `xml:"id,attr"`
	Extends string `xml:"extends,attr"`
	Changes []struct {
		IDRef    string `xml:"idref,attr"`
		Selected string `xml:"selected,attr"`
	} `xml:",any"`
}

// ParseTailoring reads a tailoring file.
func ParseTailoring(r io.Reader) (*Tailoring, error) {
	text, err := bounded.Read(r, MaxTailoring)
	if fleet.KindOf(err) == fleet.TooLarge {
		return nil, fleet.Errorf(fleet.TooLarge, "a tailoring file must not exceed %d MiB", MaxTailoring>>20)
	} else if err != nil {
		return nil, err
	}

	t, err := decodeTailoring(text)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "expected an XCCDF tailoring file, as autotailor and SCAP Workbench write: %v", err)
	}
	return t, nil
}

func decodeTailoring(text []byte) (*Tailoring, error) {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return nil, errors.New("it is in UTF-16; save it as UTF-8")
	}

	var profiles []tailoredProfile
	roots := 0
	err := walk(bytes.NewReader(text), func(in *xml.Decoder, e *xml.StartElement) error {
		if roots++; roots > 1 {
			return errors.New("it has more than one root element")
		}
		if e.Name.Local != tailoringElement {
			return fmt.Errorf("its root element is %.40q", e.Name.Local)
		}
		var root struct {
			Profiles []tailoredProfile `xml:"Profile"`
		}
		err := in.DecodeElement(&root, e)
		profiles = root.Profiles
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case len(profiles) == 0:
		return nil, errors.New("it has no profiles")
	case len(profiles) > maxProfiles:
		return nil, fmt.Errorf("it has more than %d profiles", maxProfiles)
	}

	t := &Tailoring{extends: map[string]string{}, needs: map[string][]string{}}
	for i := range profiles {
		if err := t.add(&profiles[i]); err != nil {
			return nil, err
		}
	}
	return t, nil
}

func (t *Tailoring) add(p *tailoredProfile) error {
	if err := CheckName(ShortID(p.ID)); err != nil {
		return fmt.Errorf("a profile has an %w", err)
	}
	if _, err := FindProfile(t.Profiles, p.ID); err == nil {
		return fmt.Errorf("it has the profile %s twice", ShortID(p.ID))
	}

	t.Profiles = append(t.Profiles, p.ID)
	t.extends[p.ID] = p.Extends
	for _, change := range p.Changes {
		// A rule that no longer exists may stay deselected, because it would not run either way.
		deselects := change.Selected == "false" || change.Selected == "0"
		if change.IDRef != "" && !deselects {
			t.needs[p.ID] = append(t.needs[p.ID], change.IDRef)
		}
	}
	return nil
}

// CheckAgainst returns an error if a profile of t refers to something that content lacks. oscap would
// skip it, so a misspelled rule would never be checked.
func (t *Tailoring) CheckAgainst(content io.Reader, profile string) error {
	defined := map[string]bool{}
	err := walk(content, func(_ *xml.Decoder, e *xml.StartElement) error {
		if slices.Contains([]string{"Profile", "Group", "Rule", "Value"}, e.Name.Local) {
			defined[attribute(e, "id")] = true
			defined[attribute(e, "cluster-id")] = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	missing := slices.DeleteFunc(t.references(profile), func(id string) bool { return defined[id] })
	if len(missing) > 0 {
		return fleet.Errorf(fleet.Invalid, "the tailoring file refers to %.600s, which the content lacks", textlist.Abbreviate(missing))
	}
	return nil
}

// references returns the IDs that a profile needs from the content, also through its bases in t.
func (t *Tailoring) references(profile string) (ids []string) {
	visited := map[string]bool{}
	for profile != "" {
		base, isOwn := t.extends[profile]
		if !isOwn || visited[profile] { // a profile can have the ID of its base in the content
			return append(ids, profile)
		}
		visited[profile] = true
		ids = append(ids, t.needs[profile]...)
		profile = base
	}
	return ids
}
