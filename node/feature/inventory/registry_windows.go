package inventory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"

	"fleet/node/spec/inventoryspec"
)

const (
	versionKey   = `SOFTWARE\Microsoft\Windows NT\CurrentVersion`
	uninstallKey = `SOFTWARE\Microsoft\Windows\CurrentVersion\Uninstall`
)

// readKey returns those of the named values of a key in HKLM that are strings or numbers.
func readKey(path string, view uint32, names ...string) (record, error) {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, path, registry.QUERY_VALUE|view)
	if err != nil {
		return nil, fmt.Errorf(`open HKLM\%s: %w`, path, err)
	}
	defer key.Close()

	r := record{}
	for _, name := range names {
		value, _, err := key.GetStringValue(name)
		if errors.Is(err, registry.ErrUnexpectedType) {
			if n, _, err := key.GetIntegerValue(name); err == nil {
				value = strconv.FormatUint(n, 10)
			}
		} else if err != nil && !errors.Is(err, registry.ErrNotExist) {
			return nil, fmt.Errorf(`read %s of HKLM\%s: %w`, name, path, err)
		}
		r[name] = strings.TrimSpace(value)
	}
	return r, nil
}

func windowsVersion() string {
	v := windows.RtlGetVersion()
	return fmt.Sprintf("%d.%d.%d", v.MajorVersion, v.MinorVersion, v.BuildNumber)
}

func describePlatform(_ context.Context, i *inventoryspec.Instance) error {
	key, err := readKey(versionKey, registry.WOW64_64KEY, "ProductName")
	if err != nil {
		return err
	}

	i.PlatformId = "windows"
	i.PlatformVersion = windowsVersion()
	i.PlatformName = windowsName(key["ProductName"], windows.RtlGetVersion().BuildNumber)
	i.StartTime = time.Now().Add(-windows.DurationSinceBoot()).Round(time.Minute)

	zone, _ := readKey(`SYSTEM\CurrentControlSet\Control\TimeZoneInformation`, 0, "TimeZoneKeyName") // optional
	i.TimeZone = zone["TimeZoneKeyName"]
	return nil
}

// windowsKernel reports the build with its revision, which identifies the cumulative update.
func windowsKernel(context.Context) ([]inventoryspec.Kernel, error) {
	key, err := readKey(versionKey, registry.WOW64_64KEY, "UBR", "DisplayVersion")
	return []inventoryspec.Kernel{{
		Release:   windowsVersion() + "." + cmp.Or(key["UBR"], "0"),
		Build:     key["DisplayVersion"],
		Running:   inventoryspec.Yes(true),
		Installed: inventoryspec.Yes(true),
	}}, err
}

func windowsApplications(context.Context) ([]inventoryspec.Application, error) {
	// On Arm, the 64-bit view has programs of two architectures.
	architecture := ""
	if runtime.GOARCH == "amd64" {
		architecture = "x86_64"
	}
	list, err := installedPrograms(registry.WOW64_64KEY, architecture)
	if err != nil {
		return nil, err
	}

	list32, err := installedPrograms(registry.WOW64_32KEY, "i386")
	return append(list, list32...), err
}

func installedPrograms(view uint32, architecture string) (list []inventoryspec.Application, _ error) {
	root, err := registry.OpenKey(registry.LOCAL_MACHINE, uninstallKey, registry.READ|view)
	if errors.Is(err, registry.ErrNotExist) {
		return nil, nil // nothing was ever installed
	} else if err != nil {
		return nil, fmt.Errorf(`open HKLM\%s: %w`, uninstallKey, err)
	}
	defer root.Close()

	names, err := root.ReadSubKeyNames(0)
	if err != nil {
		return nil, fmt.Errorf(`list HKLM\%s: %w`, uninstallKey, err)
	}

	for _, name := range names {
		key, err := readKey(uninstallKey+`\`+name, view,
			"DisplayName", "DisplayVersion", "Publisher", "InstallDate", "URLInfoAbout", "Comments",
			"SystemComponent", "ParentKeyName", "ReleaseType")
		if err != nil && !errors.Is(err, registry.ErrNotExist) { // unless it was just uninstalled
			return nil, err
		}
		if a, ok := installedProgram(key, architecture); ok {
			list = append(list, a)
		}
	}
	return list, nil
}
