//go:build planted_nowaitdelay

package process

import "time"

// Mutation test: a grandchild that keeps the pipe open delays the command's completion.
func patienceOf(Spec) time.Duration { return 65 * time.Second }
