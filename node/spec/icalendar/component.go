package icalendar

// This file reads the structure of an iCalendar file (RFC 5545). Each line is a property, in the
// form NAME;PARAMETER=X:VALUE. BEGIN and END group properties into components, which can be nested.
// A long line is "folded": it continues on the next line, after one space or tab.
//
//	BEGIN:VEVENT
//	DTSTART;TZID=Europe/Berlin:20271220T180000
//	SUMMARY:Year-end fre
//	 eze
//	END:VEVENT

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	ics "github.com/arran4/golang-ical"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
)

const (
	maxDepth      = 8
	maxLine       = 64 << 10 // bytes, after unfolding
	maxSemicolons = 100      // per line; limits the number of parameters
)

// relevant lists the properties that are read. The others, such as descriptions and
// attachments, are not parsed, because exporters often write them incorrectly.
var relevant = strings.Fields(`BEGIN END VERSION METHOD CALSCALE X-WR-TIMEZONE X-CALENDAR-TYPE TZID TZOFFSETFROM TZOFFSETTO
	UID SUMMARY STATUS SEQUENCE DTSTART DTEND DURATION RRULE EXRULE RDATE EXDATE RECURRENCE-ID`)

type property struct {
	name, value string
	params      map[string]string
}

type component struct {
	name       string
	line       int
	properties map[string][]property
	children   []*component
	invalid    error // set if a line of an event cannot be parsed
}

// text returns the value of a property, or "".
func (c *component) text(name string) string {
	if all := c.properties[name]; len(all) > 0 {
		return all[0].value
	}
	return ""
}

func (c *component) is(name, value string) bool { return strings.EqualFold(c.text(name), value) }

// changesRange reports whether an event overrides more than one occurrence of its series.
func (c *component) changesRange() bool {
	return c.text("RECURRENCE-ID") != "" && c.properties["RECURRENCE-ID"][0].params["RANGE"] != ""
}

// wrapError returns err as a problem with the component.
func (c *component) wrapError(err error) error {
	if c.name != "VEVENT" {
		return fmt.Errorf("%.40s at line %d: %w", c.name, c.line, err)
	}
	for _, name := range []string{"SUMMARY", "UID"} {
		if text := c.text(name); text != "" {
			return fmt.Errorf("event %.80q at line %d: %w", text, c.line, err)
		}
	}
	return fmt.Errorf("event at line %d: %w", c.line, err)
}

type line struct {
	number int
	text   string
}

// unfold returns the lines of a file that are not empty, with their continuations.
func unfold(b []byte) ([]line, error) {
	// Folding can split a multi-byte character, so only whole lines are valid UTF-8.
	b, err := savedtext.Transcode(b)
	if err != nil {
		return nil, err
	}

	var lines []line
	var current strings.Builder // the text of the last item of lines
	number := 0
	lineEndings := strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n")
	for text := range strings.SplitSeq(lineEndings.Replace(string(b)), "\n") {
		number++
		switch {
		case text == "":
			continue
		case len(lines) > 0 && (text[0] == ' ' || text[0] == '\t'): // a continuation
			text = text[1:]
		default:
			text = strings.TrimPrefix(text, "\ufeff") // concatenated files can have a byte order mark on any line
			lines = append(lines, line{number: number})
			current.Reset()
		}
		current.WriteString(text)
		lines[len(lines)-1].text = current.String()
	}
	return lines, nil
}

// unquotedZone matches the parameter in DTSTART;TZID=(GMT+10:00) Brisbane:20270110T100000, whose
// colon would otherwise start the value.
var unquotedZone = lazyregexp.New(`^(;TZID=)(\([A-Z]{3}[+-]\d\d:\d\d\)[^":;]*)`)

// parseProperty parses one content line. If the property is not listed in relevant, the result
// has an empty name. After an error, its value is the whole line.
func parseProperty(text string) (property, error) {
	text = strings.TrimSpace(text)
	end := strings.IndexAny(text, ":;")
	if end < 0 {
		if name, _, _ := strings.Cut(text, " "); slices.Contains(relevant, name) {
			return property{name: name, value: text}, fmt.Errorf("%s has no colon", name)
		}
		return property{}, nil
	}

	name := strings.ToUpper(strings.TrimSpace(text[:end]))
	if !slices.Contains(relevant, name) {
		return property{}, nil
	}
	if len(text) > maxLine || strings.Count(text, ";") > maxSemicolons {
		return property{name: name, value: text}, fmt.Errorf("%s is too long", name)
	}

	rest := unquotedZone.ReplaceAllString(text[end:], `$1"$2"`)
	parsed, err := ics.ParseProperty(ics.ContentLine(name + rest))
	if err != nil || parsed == nil {
		return property{name: name, value: text}, fmt.Errorf("invalid line %.80q", text)
	}
	p := property{name: name, value: strings.TrimSpace(parsed.Value), params: map[string]string{}}
	for key, values := range parsed.ICalParameters {
		p.params[strings.ToUpper(key)] = strings.Join(values, ",") // Outlook leaves commas in a TZID unquoted
	}
	return p, nil
}

// parse returns the calendars of a file.
func parse(b []byte) ([]*component, error) {
	lines, err := unfold(b)
	if err != nil {
		return nil, err
	}
	lines = slices.DeleteFunc(lines, func(l line) bool { return strings.TrimSpace(l.text) == "" })
	if len(lines) == 0 || !strings.EqualFold(strings.TrimSpace(lines[0].text), "BEGIN:VCALENDAR") {
		const zipSignature = "PK\x03\x04"
		if strings.HasPrefix(string(b), zipSignature) {
			return nil, errors.New("the file is a ZIP archive: extract the .ics file first")
		}
		return nil, errors.New("not an iCalendar file: the first line must be BEGIN:VCALENDAR")
	}

	for _, l := range lines {
		if !utf8.ValidString(l.text) {
			return nil, savedtext.NotUTF8(l.number)
		}
	}
	return buildComponents(lines)
}

// buildComponents nests lines by their BEGIN and END, and returns the outermost components.
func buildComponents(lines []line) ([]*component, error) {
	file := &component{name: "text"} // an artificial root, whose children are the calendars
	open := []*component{file}       // the components that have not ended yet, innermost last
	for _, l := range lines {
		c := open[len(open)-1]

		// p has a name even after an error, and the name decides below whether the error is fatal.
		p, lineErr := parseProperty(l.text)
		if lineErr == nil && p.name == "" { // not one of the relevant properties
			continue
		}

		name := strings.ToUpper(p.value) // of the component, if this line begins or ends one
		begins := p.name == "BEGIN"
		ends := p.name == "END"
		startsCalendar := begins && name == "VCALENDAR"
		if c == file && !startsCalendar {
			return nil, fmt.Errorf("line %d: %.40q is outside of a calendar", l.number, l.text)
		}

		// An invalid property of an event is judged later, because the event may be in the past.
		isEventProperty := c.name == "VEVENT" && !begins && !ends
		if lineErr != nil && !isEventProperty {
			return nil, c.wrapError(lineErr)
		}

		// A BEGIN in the wrong place is reported like a wrong END: the current component is not closed.
		nestedCalendar := name == "VCALENDAR" && c != file
		nestedEvent := name == "VEVENT" && c.name != "VCALENDAR"
		canBegin := len(open) <= maxDepth && !nestedCalendar && !nestedEvent
		switch {
		case begins && !canBegin, ends && name != c.name:
			return nil, c.wrapError(fmt.Errorf("expected END:%.40s at line %d", c.name, l.number))
		case begins:
			child := &component{name: name, line: l.number, properties: map[string][]property{}}
			c.children = append(c.children, child)
			open = append(open, child)
		case ends:
			open = open[:len(open)-1]
		default:
			c.properties[p.name] = append(c.properties[p.name], p)
			c.invalid = cmp.Or(c.invalid, lineErr)
		}
	}

	if c := open[len(open)-1]; c != file {
		return nil, c.wrapError(fmt.Errorf("the file is truncated: END:%.40s is missing", c.name))
	}
	return file.children, nil
}
