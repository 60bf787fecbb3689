package folder

import (
	"time"

	"fleet/node/spec/advisory"
)

// An accepted risk is in a file that is named after the CVE.
//
//	kind: accepted-risk
//	Reason: The service listens only on localhost
//	Until: 2027-03-31
const kindAcceptedRisk = "accepted-risk"

// ParseAcceptedRisk reads the file of an accepted risk, and returns its stored form.
func ParseAcceptedRisk(content []byte) ([]byte, error) {
	var a advisory.Acceptance
	err := parseKind(content, kindAcceptedRisk, fieldTable{
		{"Reason", parseInto(&a.Reason, stringOf)},
		{"Until", parseInto(&a.Until, stringOf)},
		{"Labels", parseInto(&a.Labels, textsOf)},
		{"kind", ignored},
		{"Name", ignored},
	}.read)

	a.Until = throughDay(a.Until)
	return advisory.Encode(&a), err
}

// throughDay converts a date to the time at which that day ends. It returns any other text unchanged.
func throughDay(until string) string {
	if day, err := time.Parse(time.DateOnly, until); err == nil {
		return day.AddDate(0, 0, 1).Format(time.RFC3339)
	}
	return until
}

// FormatAcceptedRisk returns the stored form of an accepted risk as a file.
func FormatAcceptedRisk(stored []byte) ([]byte, error) {
	a, err := advisory.ParseAcceptance(stored)
	return toYAML(struct {
		Kind string `json:"kind"`
		*advisory.Acceptance
	}{kindAcceptedRisk, a}), err
}
