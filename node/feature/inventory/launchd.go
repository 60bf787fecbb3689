package inventory

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// launchDaemons holds the daemons that are not part of macOS.
const launchDaemons = "/Library/LaunchDaemons/"

// services lists the loaded jobs of launchd's system domain, and the daemons that are
// installed but not loaded.
func (m mac) services(ctx context.Context) ([]Service, error) {
	out, err := m.run(ctx, []string{"/bin/launchctl", "list"})
	if err != nil {
		return nil, err
	}
	jobs, err := parseLaunchdJobs(string(out))
	if err != nil {
		return nil, err
	}

	if out, err = m.run(ctx, []string{"/bin/launchctl", "print-disabled", "system"}); err != nil {
		return nil, err
	}
	overrides, err := parseLaunchdOverrides(string(out))
	if err != nil {
		return nil, err
	}

	files, err := m.files.list(launchDaemons)
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		if strings.HasSuffix(f.Name(), ".plist") {
			s := m.daemon(ctx, f.Name(), overrides)
			if loaded, ok := jobs[s.Name]; ok {
				s.Status = loaded.Status
			}
			jobs[s.Name] = s
		}
	}

	list := slices.Collect(maps.Values(jobs))
	for i, s := range list {
		if overrides[s.Name] {
			list[i].StartType = "Disabled"
		}
	}
	return list, ctx.Err()
}

// daemon reads a job's definition. If that fails, the start type is unknown and the label is
// the file's name, as it is by convention.
func (m mac) daemon(ctx context.Context, file string, overrides map[string]bool) Service {
	var job struct {
		Label               string
		Disabled, RunAtLoad bool
		KeepAlive           any // a Boolean, or conditions
	}
	out, err := m.run(ctx, []string{"/usr/bin/plutil", "-convert", "json", "-o", "-", launchDaemons + file})
	if err != nil || json.Unmarshal(out, &job) != nil || job.Label == "" {
		return Service{Name: strings.TrimSuffix(file, ".plist"), Status: "Stopped"}
	}

	s := Service{Name: job.Label, Status: "Stopped", StartType: "Manual"}
	always, _ := job.KeepAlive.(bool)
	conditions, _ := job.KeepAlive.(map[string]any)
	_, overridden := overrides[job.Label] // launchctl takes precedence over the file
	if job.Disabled && !overridden {
		s.StartType = "Disabled"
	} else if job.RunAtLoad || always || len(conditions) > 0 { // KeepAlive implies RunAtLoad
		s.StartType = "Automatic"
	}
	return s
}

// parseLaunchdJobs parses the columns of "launchctl list": PID, last exit status and label.
func parseLaunchdJobs(out string) (map[string]Service, error) {
	jobs := map[string]Service{}
	for line := range strings.Lines(out) {
		f := strings.SplitN(strings.TrimSpace(line), "\t", 3)
		status := "Failed"
		switch {
		case len(f) != 3:
			return nil, fmt.Errorf("launchctl list printed an unexpected line: %.80q", line)
		case f[0] == "PID":
			continue
		case decimal(f[0]) > 0:
			status = "Running"
		case slices.Contains([]string{"0", "-", "-9", "-15"}, f[1]): // launchd stops idle jobs with these signals
			status = "Stopped"
		}
		jobs[f[2]] = Service{Name: f[2], Status: status}
	}

	if len(jobs) == 0 {
		return nil, errors.New("launchctl listed no jobs")
	}
	return jobs, nil
}

// parseLaunchdOverrides returns true for the jobs that were disabled with launchctl, and false
// for those that were enabled. Older releases of macOS print Booleans.
func parseLaunchdOverrides(out string) (map[string]bool, error) {
	_, out, ok := strings.Cut(out, "disabled services = ")
	if !ok {
		return nil, errors.New("launchctl print-disabled printed no list of services")
	}

	overrides := map[string]bool{}
	for line := range strings.Lines(out) {
		label, value, _ := strings.Cut(strings.TrimSpace(line), " => ")
		label = strings.Trim(label, `"`)
		switch value {
		case "disabled", "true":
			overrides[label] = true
		case "enabled", "false":
			overrides[label] = false
		}
	}
	return overrides, nil
}
