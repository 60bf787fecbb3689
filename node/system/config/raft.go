package config

import (
	"fmt"
	"strconv"
)

// maxRaftMultiplier keeps an election shorter than the 20 seconds that clients wait for a response.
const maxRaftMultiplier = 5

func parseRaftMultiplier(text string) (int, error) {
	multiplier, err := strconv.Atoi(text)
	if err != nil || multiplier < 1 || multiplier > maxRaftMultiplier {
		return 0, fmt.Errorf("invalid value %.40q", text)
	}
	return multiplier, nil
}

// Multiplier returns RaftMultiplier as a number.
func (c *Config) Multiplier() int {
	multiplier, err := parseRaftMultiplier(c.RaftMultiplier)
	if err != nil {
		return 1 // it is not set; Validate rejects other errors
	}
	return multiplier
}
