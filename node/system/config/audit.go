package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// DefaultAuditRetention is how long a voter keeps audit lines.
const DefaultAuditRetention = 365 * day

func parseRetention(text string) (time.Duration, error) {
	number, hasUnit := strings.CutSuffix(text, "d")
	days, err := strconv.Atoi(number)
	if !hasUnit || err != nil || days < 1 || days > 36500 {
		return 0, fmt.Errorf("%.40q is not a number of days, such as 730d", text)
	}
	return time.Duration(days) * day, nil
}

// Retention returns AuditRetention as a duration.
func (c *Config) Retention() time.Duration {
	if d, err := parseRetention(c.AuditRetention); err == nil {
		return d
	}
	return DefaultAuditRetention
}
