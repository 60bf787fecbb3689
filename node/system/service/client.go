package service

// Queries about any systemd unit. Manager controls only fleet's own service.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"
)

// Client queries systemd through a function that runs a program and returns its stdout.
// That function determines the environment, the limits and the error messages.
type Client func(ctx context.Context, program string, args ...string) (string, error)

// Show returns the comma-separated properties of one unit.
func (c Client) Show(ctx context.Context, properties, name string) (Unit, error) {
	out, err := c(ctx, "systemctl", "show", "--property="+properties, "--", name)
	return parseProperties(out), err
}

// ShowAll returns units by Id, which must be among the comma-separated properties.
func (c Client) ShowAll(ctx context.Context, properties string, names []string) (map[string]Unit, error) {
	if len(names) == 0 {
		return nil, nil
	}
	out, err := c(ctx, "systemctl", append([]string{"show", "--no-pager", "-p", properties, "--"}, names...)...)
	return ParseUnits(out), err
}

// FailedUnits returns the services, sockets and mounts that have failed.
func (c Client) FailedUnits(ctx context.Context) ([]string, error) {
	return c.listUnits(ctx, "service,socket,mount", "failed")
}

// listUnits returns the names of the units of a type that are in a state, such as "running".
func (c Client) listUnits(ctx context.Context, unitType, state string) (names []string, _ error) {
	out, err := c(ctx, "systemctl", "list-units", "--type="+unitType, "--state="+state, "--plain", "--full", "--no-legend", "--no-pager")
	for line := range strings.Lines(out) {
		if w := strings.Fields(line); len(w) > 0 {
			names = append(names, w[0])
		}
	}
	return names, err
}

// EnabledState is like the property UnitFileState, but is not cached and covers SysV scripts.
// Some states, such as "disabled", come with an error.
func (c Client) EnabledState(ctx context.Context, name string) (string, error) {
	out, err := c(ctx, "systemctl", "is-enabled", "--", name)
	return strings.TrimSpace(out), err
}

// ParseUnits parses the output of "systemctl show" into units by Id.
func ParseUnits(out string) map[string]Unit {
	units := map[string]Unit{}
	for block := range strings.SplitSeq(out, "\n\n") {
		if u := parseProperties(block); u["Id"] != "" {
			units[u["Id"]] = u
		}
	}
	return units
}

func parseProperties(out string) Unit {
	u := Unit{}
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		u[key] = value
	}
	return u
}

// Unit has a unit's properties. Id is the unit that an alias refers to.
type Unit map[string]string

// Running reports whether the unit has finished starting and has not begun to stop.
func (u Unit) Running() bool {
	return slices.Contains([]string{"active", "reloading", "refreshing"}, u["ActiveState"])
}

// Stopped reports whether the unit is inactive or has failed. A unit that is starting or stopping
// is neither Running nor Stopped.
func (u Unit) Stopped() bool {
	return u["ActiveState"] == "inactive" || u["ActiveState"] == "failed"
}

// String returns the unit's state, followed by the result of its last run if that failed.
func (u Unit) String() string {
	if result := u["Result"]; result != "" && result != "success" {
		return u["ActiveState"] + ", " + result
	}
	return u["ActiveState"]
}

// Usable reports why a unit cannot be started or enabled.
func (u Unit) Usable() error {
	switch u["LoadState"] {
	case "loaded":
		return nil
	case "not-found":
		return errors.New("the unit does not exist")
	case "masked":
		return fmt.Errorf("the unit is masked (see systemctl unmask %s)", u["Id"])
	}
	return fmt.Errorf("the unit file is invalid: %s (see systemctl status %s)", u["LoadState"], u["Id"])
}

// SystemdSocket is systemd's own socket. It requires root, but no D-Bus daemon.
const SystemdSocket = "/run/systemd/private"

// LoadedUnit is a row of the D-Bus method ListUnits. The order of its fields matters.
type LoadedUnit struct {
	Name, Description, Load, Active, Sub, Follows string
	Path                                          dbus.ObjectPath
	Job                                           uint32
	JobType                                       string
	JobPath                                       dbus.ObjectPath

	Restarts Restarts `dbus:"-"`
}

// Restarts describes the automatic restarts of a service that is meant to be running.
type Restarts struct {
	Count        uint32        // since the last manual start; always 0 before systemd 235
	SinceStart   time.Duration // how long ago the last run started
	AfterFailure bool          // the last run has failed, and systemd is waiting to start the next
}

// UnitTypes are the suffixes of the units that ListUnits asks for.
var UnitTypes = []string{".service", ".mount", ".automount", ".swap", ".socket", ".timer", ".path"}

// UnitFile is a row of ListUnitFiles.
type UnitFile struct{ Path, State string }

// ListUnits lists the units of UnitTypes over D-Bus. Older versions of systemd also return other units.
func ListUnits(ctx context.Context, socket string) ([]LoadedUnit, []UnitFile, error) {
	bus, err := dbus.Dial("unix:path="+dbus.EscapeBusAddressValue(socket), dbus.WithContext(ctx))
	if err != nil {
		return nil, nil, fmt.Errorf("query systemd: %w", err)
	}
	defer bus.Close() //nolint:errcheck // everything was read
	if err := bus.Auth([]dbus.Auth{dbus.AuthExternal("0")}); err != nil {
		return nil, nil, fmt.Errorf("query systemd: %w", err)
	}
	manager := bus.Object("org.freedesktop.systemd1", "/org/freedesktop/systemd1")
	units, files, err := ListUnitsWith(func(method string, result any, args ...any) error {
		return manager.CallWithContext(ctx, "org.freedesktop.systemd1.Manager."+method, 0, args...).Store(result)
	})
	if err != nil {
		return nil, nil, err
	}

	for i, u := range units {
		if !strings.HasSuffix(u.Name, ".service") || (u.Active != "active" && u.Active != "activating") {
			continue
		}
		object := bus.Object("org.freedesktop.systemd1", u.Path)
		units[i].Restarts, err = readRestarts(u, func(property string, value any) error {
			const get = "org.freedesktop.DBus.Properties.Get"
			return object.CallWithContext(ctx, get, 0, "org.freedesktop.systemd1.Service", property).Store(value)
		})
		if err != nil {
			return nil, nil, fmt.Errorf("query systemd about %s: %w", u.Name, err)
		}
	}
	return units, files, nil
}

// readRestarts reads the restarts of a service from its D-Bus properties.
func readRestarts(u LoadedUnit, get func(property string, value any) error) (r Restarts, err error) {
	read := func(property string, value any) {
		// systemd itself rejects a property that it is too old for, or a unit that has just gone.
		if failure := get(property, value); failure != nil && !errors.As(failure, new(dbus.Error)) {
			err = failure
		}
	}

	if strings.Contains(u.Sub, "auto-restart") {
		result := "success"
		read("Result", &result)
		r.AfterFailure = result != "success"
	}

	read("NRestarts", &r.Count)
	if r.Count > 0 {
		var microseconds uint64
		read("ExecMainStartTimestampMonotonic", &microseconds)
		r.SinceStart = max(0, monotonicNow()-time.Duration(microseconds)*time.Microsecond)
	}
	return r, err
}

// ListUnitsWith lists services through calls to systemd's manager.
func ListUnitsWith(call func(method string, result any, args ...any) error) (units []LoadedUnit, files []UnitFile, _ error) {
	list := func(method string, result any, types []string) error {
		var patterns []string
		for _, suffix := range types {
			patterns = append(patterns, "*"+suffix)
		}
		err := call(method+"ByPatterns", result, []string{}, patterns)
		if errors.As(err, new(dbus.Error)) { // older systemd, as on Amazon Linux 2, has no such method
			err = call(method, result)
		}
		return err
	}
	if err := list("ListUnits", &units, UnitTypes); err != nil {
		return nil, nil, fmt.Errorf("list systemd units: %w", err)
	}
	if err := list("ListUnitFiles", &files, []string{".service"}); err != nil {
		return nil, nil, fmt.Errorf("list systemd unit files: %w", err)
	}
	return units, files, nil
}
