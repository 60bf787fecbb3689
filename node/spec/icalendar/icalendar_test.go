package icalendar

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"fleet/node/fleet"
)

var year2027 = Options{Now: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC), Horizon: time.Date(2028, 1, 1, 0, 0, 0, 0, time.UTC)}

func sample(t testing.TB) string {
	b, err := os.ReadFile("testdata/freezes.ics")
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// calendar returns a file with events. "|" separates lines, and "||" events.
func calendar(head, events string) []byte {
	const begin, end = "|BEGIN:VEVENT|UID:u|SUMMARY:Sale|", "|END:VEVENT"
	return []byte(strings.ReplaceAll("BEGIN:VCALENDAR|"+head+begin+strings.ReplaceAll(events, "||", end+begin)+end+"|END:VCALENDAR|", "|", "\r\n"))
}

// spans lists the periods, with the year omitted if it is 2027.
func spans(c *Calendar) string {
	var all []string
	for _, p := range c.Periods {
		all = append(all, p.From.Format("2006-01-02T15:04Z07")+"/"+p.Until.Format("2006-01-02T15:04Z07"))
	}
	return strings.NewReplacer("2027-", "", "T00:00Z", "").Replace(strings.Join(all, " "))
}

func TestLegacyCodePageIsRejected(t *testing.T) {
	file := strings.Replace(sample(t), "ü", "\xfc", 1)

	_, err := Read([]byte(file), year2027)

	if want := "is not UTF-8 text"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

func TestSampleAsItIsSaved(t *testing.T) {
	text := sample(t)
	wide := []byte{0xFF, 0xFE}
	for _, unit := range utf16.Encode([]rune(text)) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	for name, file := range map[string]string{
		"LF": text, "CRLF": strings.ReplaceAll(text, "\n", "\r\n"), "CR": strings.ReplaceAll(text, "\n", "\r"),
		"BOM": "\ufeff" + text, "UTF-16": string(wide), "empty lines": " \n" + strings.ReplaceAll(text, "\n", "\n\n"),
		"fold in a character": strings.Replace(text, "ü", "\xc3\n\t\xbc", 1),
		"lower case":          strings.NewReplacer("DTSTART", "dtstart", "VEVENT", "vevent", "TZID", "tzid", "FREQ=WEEKLY", "freq=weekly").Replace(text),
		"broken description":  strings.Replace(text, `\nAsk`, "\nAsk", 1),
	} {
		c, err := Read([]byte(file), year2027)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		const want = "03-19T18:00+01/03-22T06:00+01 03-26T18:00+01/03-29T06:00+02 04-10T09:00-07/04-11T11:00-07 04-16T18:00+02/04-19T06:00+02 12-20/2028-01-04"
		if got := spans(c); got != want {
			t.Fatalf("%s:\ngot  %s\nwant %s", name, got, want)
		}
		if got := c.Periods[4].Summary; got != "Jahresabschluss, Büro geschlossen" {
			t.Errorf("%s: summary %q", name, got)
		}
		if c.Periods = nil; !reflect.DeepEqual(c, &Calendar{Past: 1, Cancelled: 1, Others: 1}) {
			t.Errorf("%s: %+v", name, c)
		}
	}
}

func TestEvents(t *testing.T) {
	const daily = "DTSTART;TZID=Europe/Berlin:20270601T010000|DURATION:PT1H|RRULE:FREQ=DAILY;"
	for _, c := range [][3]string{ // events, periods, calendar properties
		{"DTSTART;VALUE=DATE:20270601", "06-01/06-02"},
		{"DTSTART:20270601|DTEND:20270601", "06-01/06-02"},
		{"DTSTART:20261220|DURATION:P2W", "2026-12-20/01-03"},
		{"DTSTART:20261231", ""},
		{"DTSTART:20200101T100000Z", ""}, // a zero-length event is not an error if it is in the past
		{"DTSTART:20350601", "2035-06-01/2035-06-02"},
		{"DTSTART:20270601", "", "METHOD:CANCEL"},
		{"DTSTART:20270601", "06-01/06-02", "X-WR-TIMEZONE:floating"},
		{"DTSTART:20270314", "03-14T00:00-05/03-15T00:00-04", "X-WR-TIMEZONE:America/New_York"},
		{"DTSTART:20270601T100000|DTEND:20270601T120000Z", "06-01T10:00+02/06-01T14:00+02", "X-WR-TIMEZONE:Europe/Berlin"},
		{"DTSTART;TZID=/mozilla.org/20070129_1/Europe/Berlin:20270327T120000|DURATION:P1D", "03-27T12:00+01/03-28T12:00+02"},
		{"DTSTART;TZID=W. Europe Standard Time:20270327T120000|DURATION:PT24H", "03-27T12:00+01/03-28T13:00+02"},
		{"DTSTART;TZID=Europe/Berlin:20270328T023000|DURATION:PT1H", "03-28T03:30+02/03-28T04:30+02"},
		{"DTSTART;TZID=Europe/Berlin:20271031T023000|DURATION:PT1H", "10-31T02:30+02/10-31T02:30+01"},
		{"DTSTART:19991224|RRULE:FREQ=YEARLY", "12-24/12-25"},
		{"DTSTART:20270331|RRULE:FREQ=MONTHLY;INTERVAL=3;BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1;COUNT=3;", "03-31/04-01 06-30/07-01 09-30/10-01"},
		{"DTSTART:20270601|RRULE:FREQ=DAILY;UNTIL=20270603|EXDATE;VALUE=DATE:20270601,20270602", "06-03/06-04"},
		{"DTSTART:20270601|RRULE:FREQ=DAILY;COUNT=2|EXDATE:20270601T220000Z", "06-01/06-02"},
		{"DTSTART:20270601|RRULE:FREQ=DAILY;COUNT=2|EXDATE:20270601T000000Z", "06-02T00:00+12/06-03T00:00+12", "X-WR-TIMEZONE:Pacific/Auckland"},
		{"DTSTART:20270601|RRULE:FREQ=DAILY;COUNT=2||RECURRENCE-ID;TZID=Tokyo Standard Time:20270602T000000|DTSTART:20270610", "06-01/06-02 06-10/06-11"},
		{"RECURRENCE-ID:20270531T230000Z|STATUS:CANCELLED||" + daily + "COUNT=2", "06-02T01:00+02/06-02T02:00+02"},
		{daily + "UNTIL=20270602|EXDATE;VALUE=DATE:20270601", "06-02T01:00+02/06-02T02:00+02"},
		{daily + "UNTIL=20270601T225959Z", "06-01T01:00+02/06-01T02:00+02"},
		{"DTSTART:20270601T100000Z|DURATION:PT1H|RDATE;VALUE=DATE:20270602|RDATE;VALUE=PERIOD:20270603T000000Z/P1D,20270605T000000Z/20270607T000000Z",
			"06-01T10:00Z/06-01T11:00Z 06-02T10:00Z/06-02T11:00Z 06-03/06-04 06-05/06-07"},
		{"SEQUENCE:2|DTSTART:20270602||SEQUENCE:1|DTSTART:20270601", "06-02/06-03"},
		{"DTSTART:20270602||DTSTART:20270601||DTSTART:20270602", "06-01/06-02 06-02/06-03"}, // one UID for all events
	} {
		if got, err := Read(calendar(c[2], c[0]), year2027); err != nil {
			t.Errorf("%s: %v", c[0], err)
		} else if spans(got) != c[1] {
			t.Errorf("%s:\ngot  %s\nwant %s", c[0], spans(got), c[1])
		}
	}
}

func TestZoneHorizonAndConcatenation(t *testing.T) {
	o := year2027
	o.Zone = time.FixedZone("", -3*3600)
	file := append(calendar("X-WR-TIMEZONE:Asia/Tokyo", "DTSTART:20270601|RRULE:FREQ=YEARLY"), calendar("", "DTSTART:20270501")...)
	c, err := Read(file, o)
	if err != nil || spans(c) != "05-01T00:00-03/05-02T00:00-03 06-01T00:00-03/06-02T00:00-03" || !c.Continues {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestBadEvents(t *testing.T) {
	const start = "DTSTART:20270601|"
	for events, want := range map[string]string{
		"DTEND:20270601":     "no DTSTART",
		"DTSTART:01/06/2027": "DTSTART: invalid date",
		// These started in the past, but may not have ended.
		"DTSTART:20261220|DTEND:20260105":                                                                 "ends before it starts",
		"DTSTART:20261220|DTEND:soon":                                                                     "DTEND: invalid date",
		"DTSTART:20140601|DTEND:31/12/2030":                                                               "DTEND: invalid date",
		"DTSTART:20140601|DTEND:20270231":                                                                 "DTEND: invalid date",
		"DTSTART:20140601|DURATION:P20Y":                                                                  "invalid duration",
		"DTSTART:20140601|DTSTART:20270601":                                                               "more than one DTSTART",
		"DTSTART:20140601|RDATE:soon":                                                                     "RDATE: invalid date",
		"DTSTART:20140601|RRULE:FREQ=HOURLY":                                                              "not supported",
		"DTSTART:20140601|RRULE FREQ=YEARLY":                                                              "RRULE has no colon",
		"DTSTART:20140601|DTEND:x|RRULE:FREQ=YEARLY;COUNT=20":                                             "DTEND: invalid date",
		"DTSTART:20140601|DTEND:x|RDATE:20270601":                                                         "DTEND: invalid date",
		"DTSTART;TZID=Mars:20261231T200000|DURATION:PT1H":                                                 "unknown time zone",
		"DTSTART;TZID=Mars:20140601T100000|DURATION:P9999D":                                               "unknown time zone",
		"DTSTART;TZID=Mars:20140601T100000|DTEND:20140801|RRULE:FREQ=HOURLY;UNTIL=20261201":               "unknown time zone",
		"DTSTART:20140602|RECURRENCE-ID;RANGE=THISANDFUTURE:20140601||DTSTART:20140601|RRULE:FREQ=YEARLY": "RANGE",

		`DTSTART;TZID="(GMT+03:00) Sydney":20270601T100000`: "unknown time zone",
		"DTSTART;TZID=Mars:20270601T100000":                 `unknown time zone "Mars"`,
		"DTSTART;TZID=\"Mars:20270601T100000":               "invalid line",
		start + "DTEND 20270605":                            "DTEND has no colon",
		start + "DTEND:20270501":                            "ends before it starts",
		start + "DTEND:99991231":                            "longer than 200 years",
		start + "DTSTART:20270602":                          "more than one DTSTART",
		start + "DURATION:P1M":                              "invalid duration",
		start + "EXDATE:soon":                               "EXDATE: invalid date",
		start + "EXRULE:FREQ=WEEKLY":                        "EXRULE is not supported",
		start + "RRULE:FREQ=SECONDLY":                       "not supported",
		start + "RRULE:FREQ=YEARLY;BYEASTER=999":            "not supported",
		start + "RRULE:RSCALE=HEBREW;FREQ=YEARLY":           "RSCALE",
		start + "RRULE:FREQ=MONTHLY;BYDAY=53MO":             "at most 5 times",
		start + "RRULE:FREQ=YEARLY;BYSETPOS=2":              "matches no date",
		start + "RRULE:FREQ=DAILY;INTERVAL=99999999":        "INTERVAL",
		start + "RECURRENCE-ID;RANGE=THISANDFUTURE:2027":    "RANGE",
		start + "BEGIN:VEVENT":                              "expected END:VEVENT",
	} {
		_, err := Read(calendar("", events), year2027)
		if fleet.KindOf(err) != fleet.Invalid || !strings.HasPrefix(err.Error(), `event "Sale" at line 3: `) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %q", events, err, want)
		}
	}
}

func TestSkippedEvents(t *testing.T) {
	for events, want := range map[string]string{
		"DTSTART:20140601|DTEND:20130601":                              "ends before it starts",
		"DTSTART:20140601|DTEND:2014061":                               "DTEND: invalid date",
		"DTSTART:20140601|DTEND 20140605":                              "DTEND has no colon",
		"DTSTART:20140601|DURATION:P1M":                                "invalid duration",
		"DTSTART;TZID=Mars:20261220T100000|DURATION:PT1H":              "unknown time zone",
		"DTSTART:20140601|RRULE:FREQ=HOURLY;UNTIL=20140701":            "not supported",
		"DTSTART:20140601|RRULE:FREQ=DAILY;COUNT=9|EXRULE:FREQ=WEEKLY": "EXRULE",
		"DTSTART:20140602|RECURRENCE-ID;RANGE=THISANDFUTURE:20140601||DTSTART:20140601|RRULE:FREQ=YEARLY;COUNT=3": "RANGE",
		"DTSTART:20270601T100000Z": "no length",
		"DTSTART:20270601T100000Z|DTEND:20270601T100000Z|RRULE:FREQ=DAILY": "no length",
	} {
		c, err := Read(append(calendar("", events), calendar("", "DTSTART:20270501")...), year2027)
		if err != nil {
			t.Errorf("%s: %v", events, err)
		} else if notes := strings.Join(c.Skipped, "\n"); spans(c) != "05-01/05-02" || len(c.Skipped) != 1 || !strings.HasPrefix(notes, `event "Sale" at line 3: `) || !strings.Contains(notes, want) {
			t.Errorf("%s: periods %s, notes %q; want %q", events, spans(c), notes, want)
		}
	}
}

func TestExchangeZones(t *testing.T) {
	const sydney = "(GMT+10:00) Canberra, Melbourne, Sydney"
	defined := func(id string) string {
		return "BEGIN:VTIMEZONE|TZID:" + id + "|BEGIN:STANDARD|DTSTART:16010101T000000|TZOFFSETFROM:+0900|TZOFFSETTO:+0900|END:STANDARD|END:VTIMEZONE"
	}
	for _, c := range [][3]string{ // TZID, offset in January, calendar properties
		{`"` + sydney + `"`, "+11"},
		{sydney, "+11"},
		{`"tzone://Microsoft/Utc"`, "Z"},
		{`"` + sydney + `"`, "+09", defined(sydney)},
		{`"` + sydney + `"`, "+09", defined(strings.ReplaceAll(sydney, ",", `\,`))},
		{`"` + sydney + `"`, "+09", defined(`"` + sydney + `"`)},
		{`"(UTC-08:00) Pacific Time (US & Canada)"`, "-08"},
		{`"(UTC+01:00) Amsterdam, Berlin, Bern, Rom, Stockholm, Wien"`, "+01"},
		{`"(GMT-06.00) Guadalajara, Mexico City, Monterrey"`, "-06"},
		{`"(GMT) Greenwich Mean Time : Dublin, Edinburgh, Lisbon, London"`, "Z"},
	} {
		got, err := Read(calendar(c[2], "DTSTART;TZID="+c[0]+":20270110T100000|DURATION:PT1H"), year2027)
		if err != nil {
			t.Errorf("%q: %v", c, err)
		} else if !strings.HasPrefix(spans(got), "01-10T10:00"+c[1]+"/") {
			t.Errorf("%q: %s", c, spans(got))
		}
	}
}

func TestBadFiles(t *testing.T) {
	const everyHour = "BYHOUR=0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21,22,23"
	text := sample(t)
	for _, c := range []struct {
		file string
		kind fleet.Kind
		want string
	}{
		{"", fleet.Invalid, "not an iCalendar file"},
		{"<!DOCTYPE html>", fleet.Invalid, "not an iCalendar file"},
		{"PK\x03\x04", fleet.Invalid, "ZIP archive"},
		{"BEGIN:VCALENDAR\nEND:VCALENDAR", fleet.Invalid, "no events"},
		{strings.TrimSuffix(text, "END:VCALENDAR\n"), fleet.Invalid, "truncated"},
		{text + "BEGIN:VEVENT\n", fleet.Invalid, "outside of a calendar"},
		{strings.Replace(text, "+0200", "CEST", 1), fleet.Invalid, "invalid TZOFFSETFROM"},
		{string(calendar("VERSION:1.0", "DTSTART:20270601")), fleet.Invalid, "vCalendar 1.0"},
		{string(calendar("X-CALENDAR-TYPE:DEFAULT_CLOSED", "DTSTART:20270601")), fleet.Invalid, "allow changes"},
		{text + strings.Repeat("\n", MaxFile), fleet.TooLarge, "8 MiB"},
		{string(calendar("", "DTSTART:20270101T000000Z|DURATION:PT1H|RRULE:FREQ=DAILY;"+everyHour+"|RRULE:FREQ=DAILY;BYMINUTE=30;"+everyHour)), fleet.TooLarge, "10000 periods"},
		{string(calendar("", "DTSTART:16010101T000000Z|DURATION:PT1H|RRULE:FREQ=DAILY;BYHOUR=0,4,8,12,16,20")), fleet.TooLarge, "occurrences"},
	} {
		if _, err := Read([]byte(c.file), year2027); fleet.KindOf(err) != c.kind || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.60q: %v; want %q", c.file, err, c.want)
		}
	}
}

// FuzzRead checks that errors are classified, and that periods are valid and can be stored.
func FuzzRead(f *testing.F) {
	f.Add([]byte(sample(f)))
	f.Add(calendar("X-WR-TIMEZONE:Asia/Tokyo", "DTSTART:20270331|RRULE:FREQ=YEARLY;BYWEEKNO=-1,53;BYDAY=-53MO,TU;BYSETPOS=-1|RDATE:20270603T000000Z/P1D"))
	f.Add(calendar("", "DTSTART;TZID=(GMT+10:00) Sydney:20140601T100000|DTEND 2014|RRULE:FREQ=HOURLY;UNTIL=20140701"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := Read(b, year2027)
		if err != nil {
			if kind := fleet.KindOf(err); kind != fleet.Invalid && kind != fleet.TooLarge {
				t.Fatal(err)
			}
			return
		}
		for _, p := range c.Periods {
			if _, err := json.Marshal(p); err != nil || !p.From.Before(p.Until) || !p.Until.After(year2027.Now) {
				t.Fatalf("%+v: %v", p, err)
			}
		}
	})
}
