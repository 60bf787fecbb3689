package folder

import (
	"fleet/node/fleet"
	"fleet/node/spec/recording"
)

// A recording policy file has the keys of fleet.RecordingPolicy.
//
//	kind: recording
//	Labels: env=prod
//	Auditors: [age1...]
//	Syslog: true
const kindRecording = "recording"

// ParseRecordingPolicy reads a recording policy file in YAML or JSON, and returns its stored form.
func ParseRecordingPolicy(content []byte) ([]byte, error) {
	var p fleet.RecordingPolicy
	var hosts fleet.WindowTarget
	fields := selectorFields(&hosts).pick("All", "Labels", "Without")
	fields = append(fields, fieldTable{
		{"Auditors|Auditor", parseInto(&p.Auditors, namesOf)},
		{"Syslog", parseInto(&p.Syslog, boolOf)},
		{"kind", ignored},
		{"Name", ignored},
	}...)
	if err := parseKind(content, kindRecording, fields.read); err != nil {
		return nil, err
	}

	p.All = hosts.All
	p.Labels = hosts.Labels
	p.Without = hosts.Without
	return recording.Encode(p)
}

// FormatRecordingPolicy returns the stored form of a recording policy as a file.
func FormatRecordingPolicy(stored []byte) ([]byte, error) {
	p, err := recording.Parse(stored)
	if err != nil {
		return nil, err
	}
	return toYAML(struct {
		Kind    string `json:"kind"`
		Labels  []any  `json:"Labels,omitempty"`
		Without []any  `json:"Without,omitempty"`
		*fleet.RecordingPolicy
	}{kindRecording, writtenFilters(p.Labels), writtenFilters(p.Without), p}), nil
}
