package inventory

import (
	"context"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/service"
)

// services lists the services of systemd or OpenRC.
func (h host) services(ctx context.Context) ([]inventoryspec.Service, error) {
	switch {
	case h.has("/run/systemd/system"): // the same check as sd_booted
		units, files, err := service.ListUnits(ctx, h.path(service.SystemdSocket))
		if err != nil {
			return nil, err
		}
		return h.systemdServices(units, files), nil
	case h.has("/run/openrc/softlevel"):
		return h.openrc()
	}
	return nil, fmt.Errorf("%w: neither systemd nor OpenRC is running", inventoryspec.ErrUnsupported)
}

// systemdServices selects the services among units, and resolves their aliases. Like "systemctl
// --failed", it includes other units that have failed, such as mounts.
func (h host) systemdServices(units []service.LoadedUnit, files []service.UnitFile) []inventoryspec.Service {
	services := slices.DeleteFunc(joinUnits(units, files), func(s inventoryspec.Service) bool {
		otherFailure := s.Status == "Failed" && slices.Contains(service.UnitTypes, path.Ext(s.Name))
		return !strings.HasSuffix(s.Name, ".service") && !otherFailure
	})

	// systemd lists a unit under its main name only. An alias is a symbolic link to the
	// unit's file, and has the unit's state.
	find := func(file string) int {
		name := filepath.Base(file)
		return slices.IndexFunc(services, func(s inventoryspec.Service) bool { return s.Name == name })
	}
	for _, f := range files {
		target, err := filepath.EvalSymlinks(h.path(f.Path))
		alias, main := find(f.Path), find(target)
		if err != nil || alias < 0 || main < 0 {
			continue
		}
		if services[alias].Status == "Stopped" {
			services[alias] = services[main]
			services[alias].Name = path.Base(f.Path)
		}
	}
	return services
}

// joinUnits merges the loaded units with the installed unit files.
func joinUnits(units []service.LoadedUnit, files []service.UnitFile) []inventoryspec.Service {
	starts := map[string]string{}
	for _, f := range files {
		starts[path.Base(f.Path)] = startType(f.State)
	}

	var list []inventoryspec.Service
	for _, u := range units {
		start, ok := starts[u.Name]
		if !ok { // an instance inherits its template's start type
			if before, _, instance := strings.Cut(u.Name, "@"); instance {
				start = starts[before+"@.service"]
			}
		}
		delete(starts, u.Name)
		if u.Load == "not-found" && u.Active != "failed" {
			continue // referenced by another unit, but not installed
		}
		row := inventoryspec.Service{
			Name:        u.Name,
			DisplayName: u.Description,
			Status:      unitStatus(u.Active, u.Sub),
			StartType:   start,
		}

		// systemd calls a service in a crash loop "activating", unless the loop is fast enough for its start limit.
		if u.Restarts.AfterFailure {
			row.Status = "Failed"
		}
		if u.Restarts.Count > 0 && u.Restarts.SinceStart < Every {
			row.Restarts = inventoryspec.N(u.Restarts.Count)
		}
		list = append(list, row)
	}

	// The remaining unit files are not loaded.
	for name, start := range starts {
		if !strings.HasSuffix(name, "@.service") { // a template is not a service
			list = append(list, inventoryspec.Service{Name: name, Status: "Stopped", StartType: start})
		}
	}

	slices.SortFunc(list, func(a, b inventoryspec.Service) int { return strings.Compare(a.Name, b.Name) })
	return list
}

func unitStatus(active, sub string) string {
	switch active {
	case "active", "reloading", "refreshing":
		if sub == "exited" {
			return "Exited"
		}
		return "Running"
	case "failed":
		return "Failed"
	case "activating":
		return "Starting"
	case "deactivating":
		return "Stopping"
	}
	return "Stopped"
}

func startType(state string) string {
	switch state {
	case "enabled", "enabled-runtime":
		return "Automatic"
	case "masked", "masked-runtime":
		return "Disabled"
	}
	return "Manual" // includes services that another unit starts
}

// openrcStates lists OpenRC's state directories. If a service is in several, the last one applies.
var openrcStates = []struct{ folder, status string }{
	{"started", "Running"},
	{"starting", "Starting"},
	{"stopping", "Stopping"},
	{"inactive", "Starting"},
	{"failed", "Failed"},
}

// openrc reads OpenRC's state directories, which have a symlink for each service.
func (h host) openrc() ([]inventoryspec.Service, error) {
	scripts, err := h.list("/etc/init.d")
	if err != nil {
		return nil, err
	}
	levels, err := h.list("/etc/runlevels")
	if err != nil {
		return nil, err
	}

	var list []inventoryspec.Service
	for _, s := range scripts {
		name := s.Name()
		if s.IsDir() || strings.HasSuffix(name, ".sh") {
			continue
		}

		row := inventoryspec.Service{Name: name, Status: "Stopped", StartType: "Manual"}
		for _, state := range openrcStates {
			if h.existsNoFollow("/run/openrc/" + state.folder + "/" + name) {
				row.Status = state.status
			}
		}
		for _, level := range levels {
			if h.existsNoFollow("/etc/runlevels/" + level.Name() + "/" + name) {
				row.StartType = "Automatic"
			}
		}
		list = append(list, row)
	}
	return list, nil
}
