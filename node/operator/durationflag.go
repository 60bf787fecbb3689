package operator

import (
	"strconv"
	"time"
)

// ParseDurationFlag parses the value of the named flag as a positive duration. Empty text returns 0.
func ParseDurationFlag(name, text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	if n, err := strconv.ParseUint(text, 10, 32); err == nil && n > 0 {
		return 0, Usagef("--%s %s has no unit", name, text).WithHint("use --%s %ds, %dm or %dh", name, n, n, n)
	}
	d, err := ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, Usagef("invalid --%s %q: expected a duration such as 90s, 10m or 24h", name, text)
	}
	return d, nil
}
