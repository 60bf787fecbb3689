package inventory

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/sysfile"
)

// platformTypes maps GOOS to SSM's name for the platform.
var platformTypes = map[string]string{"linux": "Linux", "windows": "Windows", "darwin": "MacOS"}

// instance describes the host's platform. The caller fills in the fleet-specific fields.
func (h host) instance() inventoryspec.Instance {
	release := h.osRelease()
	i := inventoryspec.Instance{
		AgentType:       "fleet",
		ResourceType:    "ManagedInstance",
		Architecture:    inventoryspec.ThisArchitecture(),
		PlatformName:    release["NAME"],
		PlatformId:      release["ID"],
		PlatformVersion: release["VERSION_ID"],
		PlatformType:    platformTypes[runtime.GOOS],
		TimeZone:        h.timeZone(),
		StartTime:       h.bootTime(),
	}
	i.PlatformName = cmp.Or(i.PlatformName, i.PlatformType)

	// Debian's VERSION_ID lacks the point release. debian_version has it, but is not numeric on testing.
	version := h.line("/etc/debian_version")
	numeric := version != "" && version[0] >= '0' && version[0] <= '9'
	if i.PlatformId == "debian" && numeric {
		i.PlatformVersion = version
	}

	i.ComputerName, _ = os.Hostname() // "" where the system has none
	return i
}

func (h host) osRelease() map[string]string {
	for _, name := range []string{"/etc/os-release", "/usr/lib/os-release"} {
		if b, err := h.read(name); err == nil {
			return sysfile.OSRelease(string(b))
		}
	}
	return nil
}

func (h host) timeZone() string {
	if to, err := os.Readlink(h.path("/etc/localtime")); err == nil {
		if _, zone, ok := strings.Cut(filepath.ToSlash(to), "zoneinfo/"); ok {
			return zone
		}
	}
	return h.line("/etc/timezone")
}

// bootTime returns the boot time, rounded to the minute.
func (h host) bootTime() time.Time {
	b, err := h.read("/proc/stat")
	if err != nil {
		return time.Time{}
	}
	for line := range bytes.Lines(b) {
		if text, ok := bytes.CutPrefix(line, []byte("btime ")); ok {
			if at, err := strconv.ParseInt(string(bytes.TrimSpace(text)), 10, 64); err == nil {
				return time.Unix(at, 0).Round(time.Minute)
			}
		}
	}
	return time.Time{}
}

// system describes the hardware.
func (h host) system() ([]inventoryspec.System, error) {
	info, err := h.read("/proc/cpuinfo")
	if err != nil {
		return nil, err
	}

	s := inventoryspec.System{
		Vendor:         h.dmi("sys_vendor"),
		Product:        h.dmi("product_name"),
		SerialNumber:   h.dmi("product_serial"),
		Virtualization: h.virtualization(info),
	}
	if s.Product == "" { // boards without DMI
		s.Product = h.line("/proc/device-tree/model")
	}
	s.CPUModel = cpuModel(info)
	h.countProcessors(&s)

	memory, err := h.read("/proc/meminfo")
	if err != nil {
		return nil, err
	}
	s.Memory, s.Swap = memorySizes(memory)
	return []inventoryspec.System{s}, nil
}

// memorySizes returns the sizes in bytes from /proc/meminfo, which has lines such as "MemTotal: 1024 kB".
func memorySizes(meminfo []byte) (memory, swap inventoryspec.Number) {
	for line := range bytes.Lines(meminfo) {
		fields := bytes.Fields(line)
		if len(fields) < 2 {
			continue
		}
		kib, err := strconv.ParseInt(string(fields[1]), 10, 64)
		if err != nil {
			continue
		}

		switch string(fields[0]) {
		case "MemTotal:":
			memory = inventoryspec.N(kib * 1024)
		case "SwapTotal:":
			swap = inventoryspec.N(kib * 1024)
		}
	}
	return memory, swap
}

// dmi returns a DMI field, or "" if it holds a vendor placeholder.
func (h host) dmi(name string) string { return firmwareText(h.line("/sys/class/dmi/id/" + name)) }

// firmwareText drops the placeholders that vendors leave in firmware.
func firmwareText(value string) string {
	switch strings.ToLower(strings.Trim(value, ". ")) {
	case "to be filled by o.e.m", "default string", "not specified", "system product name", "system manufacturer", "none", "not applicable", "0":
		return ""
	}
	return value
}

func cpuModel(info []byte) string {
	for _, name := range []string{"model name", "cpu model", "Model", "Processor", "cpu"} { // the keys on x86, MIPS, ARM and POWER
		for line := range bytes.Lines(info) {
			if key, value, ok := bytes.Cut(line, []byte(":")); ok && string(bytes.TrimSpace(key)) == name {
				return inventoryspec.Sanitize(bytes.TrimSpace(value))
			}
		}
	}
	return ""
}

// countProcessors counts processors, cores and sockets as lscpu does.
func (h host) countProcessors(s *inventoryspec.System) {
	entries, err := h.list("/sys/devices/system/cpu")
	if err != nil {
		return // leave the counts unknown
	}

	cpus := 0
	sockets := map[string]bool{}
	cores := map[string]bool{} // by socket and core ID, which is unique only within a socket
	for _, e := range entries {
		number, ok := strings.CutPrefix(e.Name(), "cpu")
		if _, err := strconv.Atoi(number); !ok || err != nil {
			continue
		}

		at := "/sys/devices/system/cpu/" + e.Name()
		socket := h.line(at + "/topology/physical_package_id")
		core := h.line(at + "/topology/core_id")
		if core == "" {
			continue // the CPU is offline
		}

		cpus++
		sockets[socket] = true
		cores[socket+" "+core] = true
		if khz, err := strconv.Atoi(h.line(at + "/cpufreq/cpuinfo_max_freq")); err == nil && s.CPUSpeedMHz == "" {
			s.CPUSpeedMHz = inventoryspec.N(khz / 1000)
		}
	}

	if cpus > 0 {
		s.CPUSockets = inventoryspec.N(len(sockets))
		setCores(s, int64(len(cores)), int64(cpus))
	}
}

// virtualization returns the hypervisor or container type, named as by systemd-detect-virt.
func (h host) virtualization(cpuinfo []byte) string {
	switch {
	case h.line("/run/systemd/container") != "":
		return h.line("/run/systemd/container")
	case h.has("/.dockerenv"):
		return "docker"
	case h.has("/run/.containerenv"):
		return "podman"
	}

	for _, file := range []string{"product_name", "sys_vendor", "board_vendor", "bios_vendor"} {
		if name := hypervisor(h.line("/sys/class/dmi/id/" + file)); name != "" {
			if name == "qemu" && (h.has("/dev/kvm") || bytes.Contains(cpuinfo, []byte(" hypervisor"))) {
				return "kvm"
			}
			return name
		}
	}

	if kind := h.line("/sys/hypervisor/type"); kind != "" {
		return kind
	}
	if bytes.Contains(cpuinfo, []byte(" hypervisor")) {
		return "vm"
	}
	return "none"
}

// hypervisorMakers maps the start of a firmware vendor or product name to its hypervisor.
var hypervisorMakers = []struct{ prefix, name string }{
	{"KVM", "kvm"},
	{"OpenStack", "kvm"},
	{"KubeVirt", "kvm"},
	{"Amazon EC2", "amazon"},
	{"QEMU", "qemu"},
	{"VMware", "vmware"},
	{"VMW", "vmware"},
	{"innotek GmbH", "oracle"},
	{"VirtualBox", "oracle"},
	{"Xen", "xen"},
	{"Bochs", "bochs"},
	{"Parallels", "parallels"},
	{"BHYVE", "bhyve"},
	{"Hyper-V", "microsoft"},
	{"Virtual Machine", "microsoft"},
	{"Google Compute Engine", "google"},
	{"Apple Virtualization", "apple"},
}

// hypervisor returns the hypervisor that a firmware vendor or product name indicates, if any.
func hypervisor(value string) string {
	for _, maker := range hypervisorMakers {
		if strings.HasPrefix(value, maker.prefix) {
			return maker.name
		}
	}
	return ""
}

// kernels lists the running kernel and the installed ones.
func (h host) kernels() ([]inventoryspec.Kernel, error) {
	running := inventoryspec.Kernel{
		Release:   h.line("/proc/sys/kernel/osrelease"),
		Running:   inventoryspec.Yes(true),
		Installed: inventoryspec.Yes(false),
		Build:     h.line("/proc/sys/kernel/version"),
		Arguments: hideSecrets(h.line("/proc/cmdline")),
	}

	list := []inventoryspec.Kernel{running}
	for _, folder := range []string{"/lib/modules", "/usr/lib/modules"} {
		entries, err := h.list(folder)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			// The leftover directory of a removed kernel has no modules.order.
			if !h.has(folder + "/" + e.Name() + "/modules.order") {
				continue
			}
			at := slices.IndexFunc(list, func(k inventoryspec.Kernel) bool { return k.Release == e.Name() })
			if at < 0 {
				at = len(list)
				list = append(list, inventoryspec.Kernel{Release: e.Name(), Running: inventoryspec.Yes(false)})
			}
			list[at].Installed = inventoryspec.Yes(true)
		}
	}
	return list, nil
}

// disks lists the physical disks. It skips virtual block devices, and optical and floppy drives.
func (h host) disks() ([]inventoryspec.Disk, error) {
	entries, err := h.list("/sys/block")
	if err != nil {
		return nil, err
	}

	var list []inventoryspec.Disk
	for _, e := range entries {
		at := "/sys/block/" + e.Name()
		sectors, err := strconv.ParseInt(h.line(at+"/size"), 10, 64) // always in 512-byte sectors
		if err != nil || sectors == 0 {
			continue
		}
		virtual := !h.has(at + "/device")
		opticalOrFloppy := strings.HasPrefix(e.Name(), "sr") || strings.HasPrefix(e.Name(), "fd")
		if virtual || opticalOrFloppy || h.line(at+"/hidden") == "1" {
			continue
		}

		list = append(list, inventoryspec.Disk{
			Name:         e.Name(),
			Size:         inventoryspec.N(sectors * 512),
			Model:        h.line(at + "/device/model"),
			SerialNumber: cmp.Or(h.line(at+"/device/serial"), h.line(at+"/serial")),
			Rotates:      inventoryspec.Number(h.line(at + "/queue/rotational")),
			Removable:    inventoryspec.Number(h.line(at + "/removable")),
		})
	}
	return list, nil
}

// lines returns the lines of a small file, except comments and blank lines.
func (h host) lines(name string) ([]string, error) {
	b, err := h.read(name)
	if err != nil {
		return nil, err
	}
	var lines []string
	for line := range strings.Lines(string(b)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines, nil
}

// setCores records the processor counts, unless one is unknown.
func setCores(s *inventoryspec.System, cores, threads int64) {
	if cores > 0 && threads > 0 {
		s.CPUCores = inventoryspec.N(cores)
		s.CPUs = inventoryspec.N(threads)
		s.CPUHyperThreadEnabled = strconv.FormatBool(threads > cores)
	}
}

// decimal returns 0 for text that is not a number.
func decimal(s string) int64 {
	n, _ := strconv.ParseInt(s, 10, 64)
	return n
}
