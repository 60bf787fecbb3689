package folder

import (
	"fleet/node/spec/scap"
)

// A hardening group or exception is in a file that has its name.
//
//	kind: hardening-group
//	Content: ssg-debian13-ds.xml
//	Profile: cis_level1_server
//	Labels: [role=web]
//
//	kind: hardening-exception
//	Rule: sshd_disable_root_login
//	Reason: The backup server logs in as root
//	Until: 2027-03-31
//	Labels: [role=db]
const (
	kindHardeningGroup     = "hardening-group"
	kindHardeningException = "hardening-exception"
)

// ParseHardeningGroup reads the file of a hardening group, and returns its stored form.
func ParseHardeningGroup(content []byte) ([]byte, error) {
	var g scap.Group
	err := parseKind(content, kindHardeningGroup, fieldTable{
		{"Content", parseInto(&g.Content, stringOf)},
		{"Tailoring", parseInto(&g.Tailoring, stringOf)},
		{"Profile", parseInto(&g.Profile, stringOf)},
		{"Labels", parseInto(&g.Labels, selectionOf)},
		{"kind", ignored},
		{"Name", ignored},
	}.read)

	g.Profile = scap.ShortID(g.Profile)
	return scap.Encode(&g), err
}

// FormatHardeningGroup returns the stored form of a hardening group as a file.
func FormatHardeningGroup(stored []byte) ([]byte, error) {
	g, err := scap.ParseGroup(stored)
	return toYAML(struct {
		Kind string `json:"kind"`
		*scap.Group
	}{kindHardeningGroup, g}), err
}

// ParseHardeningException reads the file of a hardening exception, and returns its stored form.
func ParseHardeningException(content []byte) ([]byte, error) {
	var e scap.Exception
	err := parseKind(content, kindHardeningException, fieldTable{
		{"Rule", parseInto(&e.Rule, stringOf)},
		{"Profile", parseInto(&e.Profile, stringOf)},
		{"Reason", parseInto(&e.Reason, stringOf)},
		{"Until", parseInto(&e.Until, stringOf)},
		{"Labels", parseInto(&e.Labels, selectionOf)},
		{"kind", ignored},
		{"Name", ignored},
	}.read)

	e.Rule, e.Profile, e.Until = scap.ShortID(e.Rule), scap.ShortID(e.Profile), throughDay(e.Until)
	return scap.Encode(&e), err
}

// FormatHardeningException returns the stored form of a hardening exception as a file.
func FormatHardeningException(stored []byte) ([]byte, error) {
	e, err := scap.ParseException(stored)
	return toYAML(struct {
		Kind string `json:"kind"`
		*scap.Exception
	}{kindHardeningException, e}), err
}

// selectionOf is like textsOf, but rejects an empty list, which would select all hosts.
func selectionOf(key string, v *value) (scap.Labels, error) {
	items := listOf(v)
	for i := 1; i < len(items); i++ {
		if err := checkSplitAtComma(items[i-1], items[i]); err != nil {
			return nil, err
		}
	}

	texts, err := textsOf(key, v)
	if err == nil && len(texts) == 0 {
		return nil, v.Errorf("%.140s is empty: to select all hosts, omit it", key)
	}
	return texts, err
}
