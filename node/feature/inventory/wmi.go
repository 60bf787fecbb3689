package inventory

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet/node/spec/inventoryspec"
)

// A record holds the properties of a WMI object or the values of a registry key, as text.
type record map[string]string

// wmi returns the given properties of each instance of a class in root\cimv2.
type wmi func(class string, properties ...string) ([]record, error)

// queryRequired queries a class that has an instance on every working host.
func (query wmi) queryRequired(class string, properties ...string) ([]record, error) {
	list, err := query(class, properties...)
	if err == nil && len(list) == 0 {
		err = fmt.Errorf("WMI returned no %s", class)
	}
	return list, err
}

func (query wmi) system(context.Context) ([]inventoryspec.System, error) {
	cpus, err := query.queryRequired("Win32_Processor", "Name", "MaxClockSpeed", "NumberOfCores", "NumberOfLogicalProcessors")
	if err != nil {
		return nil, err
	}
	computers, err := query.queryRequired("Win32_ComputerSystem", "Manufacturer", "Model", "TotalPhysicalMemory")
	if err != nil {
		return nil, err
	}
	firmware, err := query("Win32_BIOS", "SerialNumber")
	if err != nil {
		return nil, err
	}

	c := computers[0]
	s := inventoryspec.System{
		CPUModel:       cpus[0]["Name"],
		CPUSpeedMHz:    inventoryspec.Number(cpus[0]["MaxClockSpeed"]),
		CPUSockets:     inventoryspec.N(len(cpus)),
		Memory:         inventoryspec.Number(c["TotalPhysicalMemory"]),
		Vendor:         firmwareText(c["Manufacturer"]),
		Product:        firmwareText(c["Model"]),
		Virtualization: cmp.Or(hypervisor(c["Model"]), hypervisor(c["Manufacturer"])),
	}
	if len(firmware) > 0 {
		s.SerialNumber = firmwareText(firmware[0]["SerialNumber"])
	}

	var cores, threads int64
	for _, cpu := range cpus {
		cores += decimal(cpu["NumberOfCores"])
		threads += decimal(cpu["NumberOfLogicalProcessors"])
	}
	setCores(&s, cores, threads)
	return []inventoryspec.System{s}, nil
}

// removableMedia gives Disk.Removable for the first word of a drive's MediaType.
var removableMedia = map[string]inventoryspec.Number{"Fixed": "0", "Removable": "1", "External": "1"}

func (query wmi) disks(context.Context) (list []inventoryspec.Disk, _ error) {
	drives, err := query.queryRequired("Win32_DiskDrive", "DeviceID", "Size", "Model", "SerialNumber", "MediaType")
	for _, d := range drives {
		if decimal(d["Size"]) == 0 {
			continue // a card reader without a card
		}
		kind, _, _ := strings.Cut(d["MediaType"], " ")
		list = append(list, inventoryspec.Disk{
			Name:         strings.TrimLeft(d["DeviceID"], `\.`),
			Size:         inventoryspec.Number(d["Size"]),
			Model:        d["Model"],
			SerialNumber: d["SerialNumber"],
			Removable:    removableMedia[kind],
		})
	}
	return list, err
}

func (query wmi) updates(context.Context) (list []inventoryspec.WindowsUpdate, _ error) {
	fixes, err := query("Win32_QuickFixEngineering", "HotFixID", "Description", "InstalledOn", "InstalledBy")
	for _, f := range fixes {
		list = append(list, inventoryspec.WindowsUpdate{
			HotFixId:      f["HotFixID"],
			Description:   f["Description"],
			InstalledTime: installDate(f["InstalledOn"]),
			InstalledBy:   f["InstalledBy"],
		})
	}
	return list, err
}

// installDate parses the formats that Windows has for the day of an installation.
// It returns the zero time for any other.
func installDate(s string) time.Time {
	for _, layout := range []string{"1/2/2006", "20060102", "2-1-2006"} {
		if at, err := time.Parse(layout, s); err == nil {
			return at
		}
	}

	const unixEpoch = 116444736000000000 // as a FILETIME, which counts 100 ns since 1601
	if ticks, err := strconv.ParseInt(s, 16, 64); err == nil && ticks > unixEpoch {
		return time.Unix((ticks-unixEpoch)/1e7, 0)
	}
	return time.Time{}
}
