package inventory

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/service"
)

// launchDaemons holds the daemons that are not part of macOS.
const launchDaemons = "/Library/LaunchDaemons/"

// services lists the loaded jobs of launchd's system domain, and the daemons that are
// installed but not loaded.
func (m mac) services(ctx context.Context) ([]inventoryspec.Service, error) {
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
	overrides, ok := service.ParseLaunchdOverrides(string(out))
	if !ok {
		return nil, errors.New("launchctl print-disabled printed no list of services")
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
		if overrides[s.Name] == service.OverrideDisabled {
			list[i].StartType = "Disabled"
		}
	}
	return list, ctx.Err()
}

// daemon reads a job's definition. If that fails, the start type is unknown and the label is
// the file's name, as it is by convention.
func (m mac) daemon(ctx context.Context, file string, overrides map[string]service.LaunchdOverride) inventoryspec.Service {
	var job struct {
		Label               string
		Disabled, RunAtLoad bool
		KeepAlive           any // a Boolean, or conditions
	}
	out, err := m.run(ctx, []string{"/usr/bin/plutil", "-convert", "json", "-o", "-", launchDaemons + file})
	if err != nil || json.Unmarshal(out, &job) != nil || job.Label == "" {
		return inventoryspec.Service{Name: strings.TrimSuffix(file, ".plist"), Status: "Stopped"}
	}

	s := inventoryspec.Service{Name: job.Label, Status: "Stopped", StartType: "Manual"}
	always, _ := job.KeepAlive.(bool)
	conditions, _ := job.KeepAlive.(map[string]any)
	if job.Disabled && overrides[job.Label] != service.OverrideEnabled { // launchctl takes precedence over the file
		s.StartType = "Disabled"
	} else if job.RunAtLoad || always || len(conditions) > 0 { // KeepAlive implies RunAtLoad
		s.StartType = "Automatic"
	}
	return s
}

// parseLaunchdJobs returns the services in the output of "launchctl list", by name.
func parseLaunchdJobs(out string) (map[string]inventoryspec.Service, error) {
	jobs := map[string]inventoryspec.Service{}
	for line := range strings.Lines(out) {
		row := strings.TrimSpace(line)
		job, ok := service.ParseLaunchdJob(row)
		if !ok {
			return nil, fmt.Errorf("launchctl list printed an unexpected line: %.80q", line)
		}
		if strings.HasPrefix(row, "PID\t") { // the header
			continue
		}

		idle := job.Status == "-9" || job.Status == "-15" // launchd stops idle jobs with these signals
		status := "Stopped"
		if job.Running() {
			status = "Running"
		} else if job.Failed() && !idle {
			status = "Failed"
		}
		jobs[job.Label] = inventoryspec.Service{Name: job.Label, Status: status}
	}

	if len(jobs) == 0 {
		return nil, errors.New("launchctl listed no jobs")
	}
	return jobs, nil
}
