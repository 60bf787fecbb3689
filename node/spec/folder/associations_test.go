package folder

import (
	"strings"
	"testing"
)

// associationFiles maps a file to its association in JSON, or to a part of its error.
var associationFiles = map[string]string{
	"labels: role=web\ndocument: Fleet-Port\nparameters: {Port: 23}\nseverity: HIGH": `{"Document":"Fleet-Port","Parameters":{"Port":["23"]},` +
		`"Targets":[{"Labels":[{"Key":"role","Values":["web"]}]}],"Schedule":"","ComplianceSeverity":"HIGH"}`,
	"All: yes\nCommand: id\nTimeout: 1m\nCanary: 0\nSchedule: boot":                              `{"Script":"id","Parameters":{"executionTimeout":["60"]},"Targets":[{"All":true}],"Schedule":"boot","Canary":0}`,
	"All: true\nPatch: scan\nCanary: web1":                                                       `{"Patch":"Scan","Targets":[{"All":true}],"Schedule":"","CanaryHosts":{"Nodes":["web1"]}}`,
	`{"AssociationId": "1", "Name": "doc", "InstanceId": "web1", "MaxErrors": "2", "Date": 1.5}`: `{"Document":"doc","Targets":[{"Nodes":["web1"]}],"Schedule":"once","MaxErrors":"2"}`,

	`{"AssociationId": "1", "Name": "doc", "CalendarNames": ["freeze"]}`: "CalendarNames is not supported",
	`{"AssociationDescription": {"AssociationId": "1"}}`:                 "has no Name",

	"Script: id\nShedule: once":        "line 2",
	"Script: id\nSchedule:":            "Schedule is empty",
	"Script: id\nLabels:":              "Labels is empty",
	"Script: id\nDeliverWithin: 1h":    "unknown key",
	"Document: doc\nShell: bash":       "Shell requires Script",
	"Canary: web1\nCanaryHosts: web2":  "either Canary or CanaryHosts",
	"kind: window\nScript: id":         "expected association",
	"Script: id\nOnlyAtSchedule: soon": "ApplyOnlyAtCronInterval",
}

func TestParseAssociationFile(t *testing.T) {
	for text, want := range associationFiles {
		f, err := ParseAssociationFile([]byte(text))
		switch valid := strings.HasPrefix(want, "{"); {
		case valid && (err != nil || jsonOf(t, f.Association) != want):
			t.Errorf("%s\ngot  %s, %v\nwant %s", text, jsonOf(t, f), err, want)
		case !valid && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s\ngot %v, want an error with %q", text, err, want)
		}
	}
}

func FuzzParseAssociationFile(f *testing.F) {
	for text := range associationFiles {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		file, err := ParseAssociationFile(b)
		if err != nil {
			return
		}
		again, err := ParseAssociationFile(file.Format())
		if err != nil || jsonOf(t, again) != jsonOf(t, file) {
			t.Errorf("%s was written as\n%s\nand read as %s, %v", jsonOf(t, file), file.Format(), jsonOf(t, again), err)
		}
	})
}
