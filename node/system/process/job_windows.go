package process

// Windows limits and kills a tree of processes through a job object. The portable code is written
// for Linux's cgroups, so this file uses the same names. For each child, that code calls join to
// create the job, place to put the child into it, and leave after the child has exited.

import (
	"context"
	"fmt"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// Cgroups has no state on Windows. Each child gets a job object, even if Cgroups is nil.
type Cgroups struct{}

// OpenCgroups exists for compatibility with Linux.
func OpenCgroups() *Cgroups { return &Cgroups{} }

// String describes how child processes are contained.
func (c *Cgroups) String() string { return "job objects" }

// group is the job object that contains a child and all its descendants. Windows kills them
// when the last handle closes, and only this process has one, so they outlive this process
// only after leave releases them. The exception is a descendant that asks to start outside the job.
type group struct {
	job    windows.Handle
	limits Limits
	killed bool // its processes were ended by terminate

	cpuLimitErr error // why the CPU limit could not be set
}

// pressure counts the processes that were killed for lack of memory, which Windows never does, and
// those that were refused by the process limit.
type pressure struct{ kills, refusals uint64 }

// cpuRate is JOBOBJECT_CPU_RATE_CONTROL_INFORMATION.
type cpuRate struct {
	flags uint32
	rate  uint32 // hundredths of a percent of all processors
}

const (
	cpuRateEnable  = 0x1
	cpuRateHardCap = 0x4
	cpuRateAll     = 10_000
)

// accounting is JOBOBJECT_BASIC_ACCOUNTING_INFORMATION.
type accounting struct {
	totalUserTime, totalKernelTime           int64
	thisPeriodUserTime, thisPeriodKernelTime int64
	pageFaults                               uint32
	totalProcesses                           uint32
	activeProcesses                          uint32
	terminatedProcesses                      uint32 // terminated for exceeding a limit
}

// join creates a job with limits. If it returns both a group and an error, the job exists but
// lacks its limits and kill-on-close. Failing to set the CPU limit is not an error; see
// failedLimits.
func (c *Cgroups) join(_ string, limits Limits) (*group, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, fmt.Errorf("create a job object: %w", err)
	}
	g := &group{job: job, limits: limits}
	if err := g.setLimits(windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE); err != nil {
		return g, err
	}
	if limits.CPU > 0 {
		g.cpuLimitErr = g.setCPULimit(limits.CPU)
	}
	return g, nil
}

// setCPULimit limits the job to a number of CPUs. Windows expects a share of all processors, so 2 of
// 8 CPUs is a rate of 2500. A limit of all processors or more needs no setting.
func (g *group) setCPULimit(cpus float64) error {
	share := cpus / float64(runtime.NumCPU()) * cpuRateAll
	if share >= cpuRateAll {
		return nil
	}

	rate := cpuRate{flags: cpuRateEnable | cpuRateHardCap, rate: max(1, uint32(share))}
	if err := g.setInformation(windows.JobObjectCpuRateControlInformation, unsafe.Pointer(&rate), unsafe.Sizeof(rate)); err != nil {
		return fmt.Errorf("CPU limit: %w", err)
	}
	return nil
}

// setLimits sets the process and memory limits. flags replaces the flags of any earlier call.
func (g *group) setLimits(flags uint32) error {
	var info windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	basic := &info.BasicLimitInformation

	// Installers, and programs that start something in a user's session, create processes with
	// CREATE_BREAKAWAY_FROM_JOB. Without this flag, they get "access denied".
	basic.LimitFlags = flags | windows.JOB_OBJECT_LIMIT_BREAKAWAY_OK

	if g.limits.Tasks > 0 { // processes: a job does not count threads
		basic.LimitFlags |= windows.JOB_OBJECT_LIMIT_ACTIVE_PROCESS
		basic.ActiveProcessLimit = uint32(min(g.limits.Tasks, 1<<31))
	}
	if g.limits.Memory > 0 {
		basic.LimitFlags |= windows.JOB_OBJECT_LIMIT_JOB_MEMORY
		info.JobMemoryLimit = uintptr(g.limits.Memory)
	}
	if g.limits.NoCore { // also suppresses the crash dialog
		basic.LimitFlags |= windows.JOB_OBJECT_LIMIT_DIE_ON_UNHANDLED_EXCEPTION
	}

	if err := g.setInformation(windows.JobObjectExtendedLimitInformation, unsafe.Pointer(&info), unsafe.Sizeof(info)); err != nil {
		return fmt.Errorf("set job object limits: %w", err)
	}
	return nil
}

func (g *group) setInformation(class uint32, info unsafe.Pointer, size uintptr) error {
	// The x/sys wrapper takes the address as a uintptr, which Go would not update if it moved the stack.
	var pin runtime.Pinner
	defer pin.Unpin()
	pin.Pin(info)
	_, err := windows.SetInformationJobObject(g.job, class, uintptr(info), uint32(size))
	return err
}

// failedLimits describes the limits that could not be set, or returns "".
func (g *group) failedLimits() string {
	if g == nil || g.cpuLimitErr == nil {
		return ""
	}
	return g.cpuLimitErr.Error()
}

// place puts a suspended child into the job.
func (g *group) place(pid int) error {
	child, err := windows.OpenProcess(windows.PROCESS_SET_QUOTA|windows.PROCESS_TERMINATE, false, uint32(pid))
	if err == nil {
		defer windows.CloseHandle(child)
		err = windows.AssignProcessToJobObject(g.job, child)
	}
	if err != nil {
		return fmt.Errorf("assign a process to its job object: %w", err)
	}
	return nil
}

func (g *group) queryAccounting() (a accounting, err error) {
	var pin runtime.Pinner // as in setInformation
	defer pin.Unpin()
	pin.Pin(&a)
	err = windows.QueryInformationJobObject(g.job, windows.JobObjectBasicAccountingInformation,
		uintptr(unsafe.Pointer(&a)), uint32(unsafe.Sizeof(a)), nil)
	return a, err
}

// since returns how often the process limit was hit since join. The memory limit only fails
// allocations, which Windows does not count.
func (g *group) since() pressure {
	if g == nil || g.killed { // the count would include the processes that terminate killed
		return pressure{}
	}
	a, err := g.queryAccounting()
	if err != nil {
		return pressure{}
	}
	return pressure{refusals: uint64(a.terminatedProcesses)}
}

// terminate kills all processes in the job and returns how many remain after killTimeout.
func (g *group) terminate() (survivors int) {
	g.killed = true
	ticker := time.NewTicker(pollEnd) // poll, because an empty job is not signaled
	defer ticker.Stop()

	deadline := time.Now().Add(killTimeout)
	for {
		// Terminate on every iteration, to catch processes that were still starting.
		terminateErr := windows.TerminateJobObject(g.job, killedCode)
		a, queryErr := g.queryAccounting()
		if queryErr == nil && a.activeProcesses == 0 {
			return 0
		}
		if time.Now().Before(deadline) { // errors are retried too
			<-ticker.C
			continue
		}

		if queryErr != nil || terminateErr != nil {
			// The count may be missing, and the job must not be reported as empty.
			return max(1, int(a.activeProcesses))
		}
		return int(a.activeProcesses)
	}
}

const (
	killedCode = 1 // exit code of killed processes, as with taskkill
	pollEnd    = 2 * time.Millisecond
)

// leave closes the job. After a normal exit, background processes keep running under the job's
// limits, since Windows keeps a job while it has processes.
func (g *group) leave() {
	if g == nil {
		return
	}
	if !g.killed {
		const withoutKillOnClose = 0
		_ = g.setLimits(withoutKillOnClose) // on failure, the background processes end with the job
	}
	_ = windows.CloseHandle(g.job) // fails only for a handle that is not ours
}

// killLeft kills the remaining processes of a child that hit its limit.
func (p *Process) killLeft() (foundAny bool, survivors int) {
	a, err := p.group.queryAccounting()
	if err != nil || a.activeProcesses == 0 {
		return false, 0
	}
	return true, p.group.terminate()
}

// KillLeftover does nothing on Windows, where a job's processes are killed when the agent dies.
func (c *Cgroups) KillLeftover(context.Context, Identity) (killed int, err error) { return 0, nil }

// memoryStatus is MEMORYSTATUSEX.
type memoryStatus struct {
	length, load                                             uint32
	total, free, totalPage, freePage, totalVirtual, freeVirt uint64
	freeExtended                                             uint64
}

var globalMemoryStatus = windows.NewLazySystemDLL("kernel32.dll").NewProc("GlobalMemoryStatusEx")

// TotalMemory returns the host's memory in bytes, or 0 if it is unknown.
func TotalMemory() uint64 {
	var m memoryStatus
	m.length = uint32(unsafe.Sizeof(m))
	if ok, _, _ := globalMemoryStatus.Call(uintptr(unsafe.Pointer(&m))); ok == 0 {
		return 0
	}
	return m.total
}
