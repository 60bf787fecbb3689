package config

import (
	"fmt"
	"time"
)

const defaultInhibitorWait = 10 * time.Minute

func parseInhibitorWait(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 || d > day {
		return 0, fmt.Errorf("%.40q is not a duration of at most 24h, such as 30m", text)
	}
	return d, nil
}

// InhibitorDelay returns InhibitorWait as a duration.
func (c *Config) InhibitorDelay() time.Duration {
	if d, err := parseInhibitorWait(c.InhibitorWait); err == nil {
		return d
	}
	return defaultInhibitorWait
}
