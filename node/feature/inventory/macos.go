package inventory

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet/node/spec/inventoryspec"
)

// mac collects the inventory of macOS from the output of its tools.
type mac struct {
	files host
	run   func(ctx context.Context, args []string) ([]byte, error)
}

func (m mac) collectors() nativeCollectors {
	return nativeCollectors{
		"AWS:Application":                 collectSortedRows(m.applications),
		"AWS:Service":                     collectSortedRows(m.services),
		"AWS:InstanceDetailedInformation": collectRows(m.system),
	}
}

// fields runs a tool that prints "name: value" lines, one of which must have the required name.
func (m mac) fields(ctx context.Context, required string, args ...string) (map[string]string, error) {
	out, err := m.run(ctx, args)
	if err != nil {
		return nil, err
	}

	fields := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, value, _ := strings.Cut(line, ":")
		fields[name] = strings.TrimSpace(value)
	}
	if fields[required] == "" {
		return nil, fmt.Errorf("%s printed no %s", args[0], required)
	}
	return fields, nil
}

// profileItem has the keys that fleet uses from system_profiler's applications and hardware.
type profileItem struct {
	Name         string `json:"_name"`
	Version      string `json:"version"`
	ObtainedFrom string `json:"obtained_from"`
	Architecture string `json:"arch_kind"`
	Model        string `json:"machine_model"`
	Serial       string `json:"serial_number"`
}

var errEmptyProfile = errors.New("system_profiler listed nothing")

// runSystemProfiler runs system_profiler for one data type. An empty result is an error.
func (m mac) runSystemProfiler(ctx context.Context, dataType string) ([]profileItem, error) {
	out, err := m.run(ctx, []string{"/usr/sbin/system_profiler", "-json", dataType})
	if err != nil {
		return nil, err
	}

	var report map[string][]profileItem
	if err := json.Unmarshal(out, &report); err != nil {
		return nil, fmt.Errorf("parse the output of system_profiler: %w", err)
	}
	if len(report[dataType]) == 0 {
		return nil, errEmptyProfile
	}
	return report[dataType], nil
}

func (m mac) describe(ctx context.Context, i *inventoryspec.Instance) error {
	version, err := m.fields(ctx, "ProductVersion", "/usr/bin/sw_vers")
	if err != nil {
		return err
	}
	i.PlatformId = "macos"
	i.PlatformName = version["ProductName"]
	i.PlatformVersion = version["ProductVersion"]

	kernel, err := m.fields(ctx, "kern.boottime", "/usr/sbin/sysctl", "kern.boottime")
	if err != nil {
		return err
	}

	// The value starts like "{ sec = 1700000000,". In any other format, the boot time stays unknown.
	var seconds int64
	if _, err := fmt.Sscanf(kernel["kern.boottime"], "{ sec = %d,", &seconds); err == nil {
		i.StartTime = time.Unix(seconds, 0).Round(time.Minute)
	}
	return nil
}

func (m mac) system(ctx context.Context) ([]inventoryspec.System, error) {
	hardware, err := m.runSystemProfiler(ctx, "SPHardwareDataType")
	if err != nil {
		return nil, err
	}

	// -i skips unknown names: Apple silicon has no clock speed.
	f, err := m.fields(ctx, "hw.memsize", "/usr/sbin/sysctl", "-i", "machdep.cpu.brand_string", "hw.physicalcpu", "hw.logicalcpu",
		"hw.packages", "hw.cpufrequency_max", "hw.memsize", "kern.hv_vmm_present")
	if err != nil {
		return nil, err
	}

	s := inventoryspec.System{
		CPUModel:       f["machdep.cpu.brand_string"],
		CPUSockets:     inventoryspec.Number(f["hw.packages"]),
		Memory:         inventoryspec.Number(f["hw.memsize"]),
		Vendor:         "Apple Inc.",
		Product:        hardware[0].Model,
		SerialNumber:   hardware[0].Serial,
		Virtualization: hypervisor(hardware[0].Model),
	}
	if s.Virtualization == "" {
		switch f["kern.hv_vmm_present"] {
		case "0":
			s.Virtualization = "none"
		case "1":
			s.Virtualization = "vm"
		}
	}

	setCores(&s, decimal(f["hw.physicalcpu"]), decimal(f["hw.logicalcpu"]))
	if hertz := decimal(f["hw.cpufrequency_max"]); hertz > 0 {
		s.CPUSpeedMHz = inventoryspec.N(hertz / 1e6)
	}
	return []inventoryspec.System{s}, nil
}

// applications lists application bundles and the receipts of installer packages.
func (m mac) applications(ctx context.Context) ([]inventoryspec.Application, error) {
	bundles, err := m.runSystemProfiler(ctx, "SPApplicationsDataType")
	if errors.Is(err, errEmptyProfile) { // every Mac has applications
		return nil, fmt.Errorf("%w: check that Spotlight indexing is enabled", err)
	} else if err != nil {
		return nil, err
	}

	architectures := map[string]string{"arch_arm": "arm64", "arch_i64": "x86_64", "arch_arm_i64": "universal"}
	var list []inventoryspec.Application
	for _, b := range bundles {
		list = append(list, inventoryspec.Application{
			Name:         b.Name,
			Version:      b.Version,
			FullVersion:  b.Version,
			Publisher:    b.ObtainedFrom,
			Architecture: architectures[b.Architecture],
			Manager:      "app",
		})
	}

	ids, err := m.run(ctx, []string{"/usr/sbin/pkgutil", "--pkgs"})
	if err != nil {
		return nil, err
	}
	for id := range strings.FieldsFuncSeq(string(ids), func(r rune) bool { return r == '\n' }) {
		f, err := m.fields(ctx, "package-id", "/usr/sbin/pkgutil", "--pkg-info="+id)
		if err != nil {
			return nil, err
		}
		a := inventoryspec.Application{Name: id, Version: f["version"], FullVersion: f["version"], Manager: "pkg"}
		if at := decimal(f["install-time"]); at > 0 {
			a.InstalledTime = time.Unix(at, 0)
		}
		list = append(list, a)
	}
	return list, nil
}
