package process

// This file translates Limits into the values of a cgroup's files. Those differ between cgroup v1,
// where each controller can have its own hierarchy, and v2, which has a single one.

import (
	"strconv"
	"strings"
)

// cpuPeriod is the CPU quota period, in microseconds.
const cpuPeriod = 100_000

// The values that remove a limit.
const (
	noLimit   = "max"
	noLimitV1 = "-1" // for the memory and cpu controllers of cgroup v1
)

// setting is a value to write to one of a group's files.
type setting struct {
	file, value string
	wanted      bool // a requested limit, whose failure is reported
}

// isDefault reports whether a new group has this value already.
func (s setting) isDefault() bool {
	if s.file == "cpu.cfs_period_us" && !s.wanted {
		return true
	}
	return s.value == noLimitV1 || strings.HasPrefix(s.value, noLimit)
}

// settings returns the control group files and values that apply l. Unset limits are included,
// to reset any values that an earlier child left in the group.
func settings(h *hierarchy, l Limits) (all []setting) {
	if h.has("pids") {
		all = append(all, limitSetting("pids.max", l.Tasks, noLimit))
	}
	if h.has("memory") {
		all = append(all, memorySettings(h, l.Memory)...)
	}
	if h.has("cpu") {
		all = append(all, cpuSettings(h, l.CPU)...)
	}
	return all
}

// limitSetting returns the setting that writes limit to a file, or unlimited if limit is 0.
func limitSetting(file string, limit uint64, unlimited string) setting {
	if limit == 0 {
		return setting{file: file, value: unlimited}
	}
	return setting{file: file, value: strconv.FormatUint(limit, 10), wanted: true}
}

// memorySettings limits memory, and disables swap, which would bypass the limit. The files for swap
// are missing without swap accounting, so a failure to write them is not reported.
func memorySettings(h *hierarchy, limit uint64) []setting {
	if h.v2 {
		swap := setting{file: "memory.swap.max", value: noLimit}
		if limit > 0 {
			swap.value = "0"
		}
		return []setting{limitSetting("memory.max", limit, noLimit), swap}
	}

	// The memory+swap limit must never be below the memory limit, so lift it first and set it last.
	const memoryAndSwap = "memory.memsw.limit_in_bytes"
	memory := limitSetting("memory.limit_in_bytes", limit, noLimitV1)
	all := []setting{{file: memoryAndSwap, value: noLimitV1}, memory}
	if limit > 0 {
		all = append(all, setting{file: memoryAndSwap, value: memory.value})
	}
	return all
}

// cpuSettings limits a group to a number of CPUs, as a quota of CPU time in each cpuPeriod.
func cpuSettings(h *hierarchy, cpus float64) []setting {
	var quota uint64
	if cpus > 0 {
		const minQuota = 1000 // in microseconds; the kernel rejects less
		quota = uint64(max(minQuota, cpus*cpuPeriod))
	}
	period := strconv.Itoa(cpuPeriod)

	if h.v2 {
		s := limitSetting("cpu.max", quota, noLimit)
		s.value += " " + period // for example, "50000 100000" is half a CPU
		return []setting{s}
	}
	return []setting{
		{file: "cpu.cfs_period_us", value: period, wanted: cpus > 0},
		limitSetting("cpu.cfs_quota_us", quota, noLimitV1),
	}
}
