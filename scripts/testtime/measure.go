package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
)

// cpuPrefix starts the line with which measure passes a CPU time to report. The line travels in
// the test's output, so go test attributes it to the right package.
const cpuPrefix = "testtime: CPU seconds: "

// measure runs a program and prints the CPU time of it and of the children that it waited for.
func measure(out io.Writer, program string, args []string) error {
	cmd := exec.CommandContext(context.Background(), program, args...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = out
	cmd.Stderr = os.Stderr
	err := cmd.Run()

	if state := cmd.ProcessState; state != nil {
		used := state.UserTime() + state.SystemTime()
		fmt.Fprintf(out, "%s%.3f\n", cpuPrefix, used.Seconds())
	}
	return err
}

// parseCPU returns the seconds in a line that measure printed.
func parseCPU(line string) (seconds float64, ok bool) {
	number, ok := strings.CutPrefix(line, cpuPrefix)
	if !ok {
		return 0, false
	}
	seconds, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	return seconds, err == nil
}
