package folder

import (
	"errors"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/schedule"
	"fleet/node/spec/window"
)

// A freeze file has the keys of fleet.Freeze. Dates and times without an offset are in
// Timezone, by default UTC. A single period can be written without Periods.
//
//	kind: freeze
//	Timezone: Europe/Berlin
//	Windows: prod-*
//	Periods:
//	  - {From: 2027-12-20, Until: 2028-01-02, Summary: Year end}
const kindFreeze = "freeze"

// periodTexts are the values of a period, by key.
type periodTexts map[string]string

func (p periodTexts) fields() fieldTable {
	return fieldTable{{"From|Start", p.read}, {"Until|To|End", p.read}, {"Summary", p.read}}
}

func (p periodTexts) read(key string, v *value) (err error) {
	p[key], err = stringOf(key, v)
	return err
}

// period converts the texts that were read from v.
func (p periodTexts) period(v *value, zone *time.Location) (fleet.FreezePeriod, error) {
	if p["From"] == "" || p["Until"] == "" {
		return fleet.FreezePeriod{}, v.Errorf("a period requires From and Until")
	}
	period, err := window.ParsePeriod(p["From"], p["Until"], zone)
	period.Summary = p["Summary"]
	if err != nil {
		return period, v.Errorf("%v", err)
	}
	return period, nil
}

// ParseFreeze reads a freeze file in YAML or JSON.
func ParseFreeze(content []byte) (*fleet.Freeze, error) {
	f := new(fleet.Freeze)
	if err := parseKind(content, kindFreeze, func(tree *value) error { return readFreeze(f, tree) }); err != nil {
		return nil, err
	}
	return f, nil
}

func readFreeze(f *fleet.Freeze, tree *value) error {
	// Periods are converted last, because Timezone can follow them in the file.
	var list *value
	single := periodTexts{}
	zone := time.UTC
	fields := fieldTable{
		{"Periods", func(_ string, v *value) error {
			list = v
			return nil
		}},
		{"Windows|Window", parseInto(&f.Windows, namesOf)},
		{"Timezone", parseInto(&zone, zoneOf)},
		{"kind", ignored},
		{"Name", ignored},
		{"Description", parseInto(&f.Description, stringOf)},
	}
	fields = append(fields, single.fields()...)
	if err := fields.read(tree); err != nil {
		return err
	}

	hasList := list != nil
	hasSingle := len(single) > 0
	if hasList == hasSingle {
		return errors.New("specify either From and Until, or a list of Periods")
	}
	if hasSingle {
		period, err := single.period(tree, zone)
		f.Periods = append(f.Periods, period)
		return err
	}

	return collectErrors(listOf(list), func(item *value) error {
		texts := periodTexts{}
		if err := texts.fields().read(item); err != nil {
			return err
		}
		period, err := texts.period(item, zone)
		f.Periods = append(f.Periods, period)
		return err
	})
}

// namesOf reads a list of names, which may also be separated by commas or spaces.
func namesOf(key string, v *value) ([]string, error) {
	texts, err := textsOf(key, v)
	names := strings.Fields(strings.ReplaceAll(strings.Join(texts, " "), ",", " "))
	if err == nil && len(names) == 0 {
		err = errEmptySelector(key, v)
	}
	return names, err
}

func zoneOf(key string, v *value) (*time.Location, error) {
	name, err := stringOf(key, v)
	if err != nil {
		return nil, err
	}
	zone, err := schedule.Zone(name)
	if err != nil {
		return nil, v.Errorf("%v", err)
	}
	return zone, nil
}

// FormatFreeze returns a freeze as a file. Its times are in UTC, so freezes that cover the
// same seconds give the same file.
func FormatFreeze(f *fleet.Freeze) []byte {
	type period struct {
		From    string `json:"From"`
		Until   string `json:"Until"`
		Summary string `json:"Summary,omitempty"`
	}
	periods := []period{}
	for _, p := range f.Periods {
		periods = append(periods, period{p.From.UTC().Format(time.RFC3339), p.Until.UTC().Format(time.RFC3339), p.Summary})
	}

	return toYAML(struct {
		Kind string `json:"kind"`
		*fleet.Freeze
		Periods []period `json:"Periods"`
	}{kindFreeze, f, periods})
}
