package config

// This file parses sizes such as "500MiB", and the setting disk-budget, which limits the total size
// of a host's blobs, journal and recordings.

import (
	"fmt"
	"strconv"
	"strings"
)

// Bounds of the disk budget. The minimum fits the journal and a few outputs.
const (
	minBudget = 64 << 20
	maxBudget = 16 << 40
)

func checkBudget(v string) error {
	n, err := parseSize(v)
	if err != nil {
		return err
	}
	if n < minBudget || n > maxBudget {
		return fmt.Errorf("%.40q is out of range", v)
	}
	return nil
}

// Budget is DiskBudget in bytes.
func (c *Config) Budget() int64 {
	n, err := parseSize(c.DiskBudget)
	if err != nil {
		n, _ = parseSize(Default().DiskBudget) // unreachable after Validate
	}
	return n
}

// parseSize parses a byte count with an optional unit.
func parseSize(v string) (int64, error) {
	units := []struct {
		name string
		size int64
	}{
		{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40},
		{"K", 1 << 10}, {"M", 1 << 20}, {"G", 1 << 30}, {"T", 1 << 40}, {"B", 1}, {"", 1},
	}
	for _, u := range units {
		digits, ok := strings.CutSuffix(v, u.name)
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(strings.TrimSpace(digits), 10, 64)
		if err != nil || n < 0 || n > maxBudget/u.size {
			return 0, fmt.Errorf("%.40q is not a size such as 500MiB or 2GiB", v)
		}
		return n * u.size, nil
	}
	return 0, fmt.Errorf("%.40q is not a size such as 500MiB or 2GiB", v)
}
