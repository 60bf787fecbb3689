package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// None disables a limit.
const None = "none"

// Commands holds the resource limits for each command and its child processes. They are
// enforced through cgroups. On a host without cgroups they have no effect, and "fleet status"
// reports that.
type Commands struct {
	// MaxProcesses limits processes and threads; a number or "none".
	MaxProcesses string `yaml:"max-processes"`

	// MaxMemory is a size in bytes (K, M, G or T for powers of 1024), a percentage of host memory
	// such as "80%", or "none". It includes the page cache, which is reclaimed before any process
	// is killed.
	MaxMemory string `yaml:"max-memory"`

	// MaxCPU is a number of CPUs, such as "1.5", or "none".
	MaxCPU string `yaml:"max-cpu"`
}

// Limits is the parsed form of Commands; 0 means unlimited.
type Limits struct {
	Processes uint64
	Memory    uint64 // bytes
	CPU       float64
}

// Limits parses the command limits for a host with the given bytes of memory. If memory is 0
// (unknown), a percentage means unlimited.
func (c *Config) Limits(memory uint64) (l Limits, err error) {
	if l.Processes, err = parseProcesses(c.Commands.MaxProcesses); err != nil {
		return l, fmt.Errorf("commands.max-processes: %w", err)
	}
	if l.Memory, err = parseMemory(c.Commands.MaxMemory, memory); err != nil {
		return l, fmt.Errorf("commands.max-memory: %w", err)
	}
	if l.CPU, err = parseCPU(c.Commands.MaxCPU); err != nil {
		return l, fmt.Errorf("commands.max-cpu: %w", err)
	}
	return l, nil
}

func validatorFromParser[T any](parse func(string) (T, error)) func(string) error {
	return func(v string) error {
		_, err := parse(v)
		return err
	}
}

// Below these minimums, a shell could not even report an error.
const (
	minProcesses = 16
	minMemory    = 16 << 20
	minCPU       = 0.01
)

func parseProcesses(v string) (uint64, error) {
	if v == None {
		return 0, nil
	}
	n, err := strconv.ParseUint(v, 10, 31)
	if err != nil || n < minProcesses {
		return 0, fmt.Errorf("%.40q is not \"none\" or a number of at least %d", v, minProcesses)
	}
	return n, nil
}

// DefaultAskFrom is the number of targets at which "fleet run" prompts for confirmation.
const DefaultAskFrom = 51

func parseAskFrom(v string) (uint64, error) {
	if v == None {
		return math.MaxInt32, nil
	}
	n, err := strconv.ParseUint(v, 10, 31)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("%.40q is not \"none\" or a number of at least 1", v)
	}
	return n, nil
}

// AskFromHosts is AskFrom as a number; 0 when it is not set.
func (c *Config) AskFromHosts() int {
	if c.AskFrom == "" {
		return 0
	}
	n, _ := parseAskFrom(c.AskFrom) // Load has checked it
	return int(n)
}

func parseMemory(v string, total uint64) (uint64, error) {
	if v == None {
		return 0, nil
	}
	if share, ok := strings.CutSuffix(v, "%"); ok {
		n, err := strconv.ParseUint(share, 10, 8)
		if err != nil || n < 1 || n > 100 {
			return 0, fmt.Errorf("%.40q is not a percentage from 1%% to 100%%", v)
		}
		return total / 100 * n, nil
	}

	number, shift := v, 0
	for i, unit := range "KMGT" {
		if s, ok := strings.CutSuffix(v, string(unit)); ok {
			number, shift = s, 10*(i+1)
		}
	}
	n, err := strconv.ParseUint(number, 10, 63)
	if err != nil || n > math.MaxInt64>>shift {
		return 0, fmt.Errorf("%.40q is not \"none\", a percentage such as 80%%, or a size such as 512M or 2G", v)
	}
	n <<= shift
	if n < minMemory {
		return 0, fmt.Errorf("%.40q is less than 16M", v)
	}
	return n, nil
}

func parseCPU(v string) (float64, error) {
	if v == None {
		return 0, nil
	}
	n, err := strconv.ParseFloat(v, 64)
	inRange := n >= minCPU && n <= 100_000 // false for NaN
	if err != nil || !inRange {
		return 0, fmt.Errorf("%.40q is not \"none\" or a number of CPUs such as 0.5 or 4", v)
	}
	return n, nil
}
