package process

import (
	"context"
	"os/exec"
	"time"
)

// UserTool runs a program from the user's PATH with their environment, and returns its stdout.
// It is for the client's short queries; the agent uses Run.
func UserTool(ctx context.Context, name string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.WaitDelay = time.Second // a descendant can keep the output open
	return cmd.Output()
}
