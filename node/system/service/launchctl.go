package service

// Parsers for launchctl's lists of all jobs.

import (
	"strconv"
	"strings"
)

// LaunchdJob is a row in the output of "launchctl list". Its columns are documented, unlike the
// output of "launchctl print".
type LaunchdJob struct {
	PID    int
	Status string // of the last exit: its code, the negated number of a signal, or "-"
	Label  string
}

// ParseLaunchdJob parses one row, without its line ending. It returns false if a column is missing.
func ParseLaunchdJob(row string) (LaunchdJob, bool) {
	columns := strings.SplitN(row, "\t", 3)
	if len(columns) != 3 {
		return LaunchdJob{}, false
	}

	job := LaunchdJob{Status: columns[1], Label: columns[2]}
	if pid, err := strconv.Atoi(columns[0]); err == nil { // "-" if the job is not running
		job.PID = pid
	}
	return job, true
}

// Running reports whether the job has a process.
func (j LaunchdJob) Running() bool { return j.PID > 0 }

// Failed reports whether the job last exited with an error or was killed.
func (j LaunchdJob) Failed() bool { return j.Status != "0" && j.Status != "-" }

// LaunchdOverride is a setting of "launchctl enable" or "launchctl disable". It takes precedence
// over the job's property list.
type LaunchdOverride int

// The zero LaunchdOverride is that of a job that is not listed.
const (
	OverrideNone LaunchdOverride = iota
	OverrideEnabled
	OverrideDisabled
	OverrideUnknown // the job is listed with an unrecognized value
)

// ParseLaunchdOverrides parses the output of "launchctl print-disabled", and returns the overrides
// by label. It returns false if the output has no list of services.
func ParseLaunchdOverrides(output string) (map[string]LaunchdOverride, bool) {
	_, list, ok := strings.Cut(output, "disabled services = ")
	if !ok {
		return nil, false
	}
	list, _, _ = strings.Cut(list, "login item associations")

	overrides := map[string]LaunchdOverride{}
	for line := range strings.Lines(list) {
		label, value, ok := strings.Cut(line, " => ")
		if !ok {
			continue
		}
		label = strings.Trim(strings.TrimSpace(label), `"`)

		// Older releases of macOS print Booleans.
		switch strings.TrimSpace(value) {
		case "disabled", "true":
			overrides[label] = OverrideDisabled
		case "enabled", "false":
			overrides[label] = OverrideEnabled
		default:
			overrides[label] = OverrideUnknown
		}
	}
	return overrides, true
}
