package scap

// A tailoring file adds profiles to content. Each usually extends one of the content's profiles,
// selects or deselects rules, and sets the values that rules compare with. oscap gets the file
// unchanged. It is read here only to reject what oscap would ignore.

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/textlist"
)

const tailoringElement = "Tailoring"

// Tailoring describes a tailoring file.
type Tailoring struct {
	Profiles []string // full IDs

	extends map[string]string   // the base of each profile, or ""
	changes map[string][]change // of each profile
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
	ID      string     `xml:"id,attr"`
	Extends string     `xml:"extends,attr"`
	Others  []xml.Attr `xml:",any,attr"`
	Changes []change   `xml:",any"`
}

// A change is an element of a profile. Those with an IDRef select a rule, or set a value.
type change struct {
	XMLName  xml.Name
	IDRef    string `xml:"idref,attr"`
	Selected string `xml:"selected,attr"`
	Selector string `xml:"selector,attr"`
	Value    string `xml:",chardata"`
}

func (c *change) deselects() bool { return c.Selected == "false" || c.Selected == "0" }

// What XCCDF 1.2 allows in a profile.
var (
	profileAttributes = []string{"prohibitChanges", "abstract", "note-tag", "Id", "base"}
	profileElements   = []string{
		"status", "dc-status", "version", "title", "description", "reference", "platform", "metadata", "signature",
		"select", "set-value", "set-complex-value", "refine-value", "refine-rule",
	}
)

// checkSpelling finds the typing mistakes that oscap would reject only during a scan.
func (p *tailoredProfile) checkSpelling() error {
	for _, a := range p.Others {
		isNamespace := a.Name.Space == "xmlns" || a.Name.Local == "xmlns"
		if !isNamespace && !slices.Contains(profileAttributes, a.Name.Local) {
			return fmt.Errorf("a profile has the unknown attribute %.40q", a.Name.Local)
		}
	}
	for _, c := range p.Changes {
		switch name := c.XMLName.Local; {
		case !slices.Contains(profileElements, name):
			return fmt.Errorf("a profile has the unknown element %.40q", name)
		case name == "select" && !slices.Contains([]string{"true", "false", "1", "0"}, c.Selected):
			return fmt.Errorf("%.120s has selected=%.20q instead of true or false", ShortID(c.IDRef), c.Selected)
		}
	}
	return nil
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
	if rest := bytes.TrimLeft(text, " \t\r\n"); len(rest) < len(text) && bytes.HasPrefix(rest, []byte("<?xml")) {
		return nil, errors.New("it has blank space before <?xml")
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

	t := &Tailoring{extends: map[string]string{}, changes: map[string][]change{}}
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

	if err := p.checkSpelling(); err != nil {
		return err
	}

	t.Profiles = append(t.Profiles, p.ID)
	t.extends[p.ID] = p.Extends
	t.changes[p.ID] = slices.DeleteFunc(p.Changes, func(c change) bool { return c.IDRef == "" })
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

// resolve returns the content's profile on which a profile is based, or "", and the changes to it in the
// order in which they apply.
func (t *Tailoring) resolve(profile string) (base string, changes []change) {
	visited := map[string]bool{}
	for profile != "" {
		parent, isOwn := t.extends[profile]
		if !isOwn || visited[profile] { // a profile can have the ID of its base in the content
			break
		}
		visited[profile] = true
		changes = slices.Concat(t.changes[profile], changes)
		profile = parent
	}
	return profile, changes
}

// references returns the IDs that a profile needs from the content.
func (t *Tailoring) references(profile string) (ids []string) {
	base, changes := t.resolve(profile)
	for _, c := range changes {
		if !c.deselects() { // a rule that no longer exists would not run either way
			ids = append(ids, c.IDRef)
		}
	}
	if base != "" {
		ids = append(ids, base)
	}
	return ids
}

// Describe tells an auditor how a profile differs from its base. The rules that it adds are not listed:
// they are in the results.
func (t *Tailoring) Describe(profile string) string {
	base, changes := t.resolve(profile)
	leftOut, values := map[string]bool{}, map[string]string{}
	for _, c := range changes {
		switch id := ShortID(c.IDRef); c.XMLName.Local {
		case "select":
			leftOut[id] = c.deselects()
		case "set-value", "refine-value":
			values[id] = cmp.Or(c.Selector, strings.TrimSpace(c.Value))
		}
	}
	maps.DeleteFunc(leftOut, func(_ string, isLeftOut bool) bool { return !isLeftOut })

	var settings []string
	for _, id := range slices.Sorted(maps.Keys(values)) {
		settings = append(settings, id+"="+values[id])
	}
	return fmt.Sprintf("based on %s; rules or groups left out: %s; values set: %s",
		cmp.Or(ShortID(base), "no profile"), countAndList(slices.Sorted(maps.Keys(leftOut))), countAndList(settings))
}

// countAndList shortens long lists, so that two fit in a value of the inventory.
func countAndList(items []string) string {
	const maxBytes = 1900
	if len(items) == 0 {
		return "0"
	}
	list := strings.Join(items, ", ")
	if len(list) > maxBytes {
		list = strings.ToValidUTF8(list[:maxBytes], "") + "..."
	}
	return fmt.Sprintf("%d (%s)", len(items), list)
}
