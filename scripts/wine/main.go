// Command wine stands in for PowerShell, which Wine lacks: it runs a step's script with
// cmd.exe. That tests everything about a command except PowerShell itself.
package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
)

func main() {
	code, err := run(os.Args[len(os.Args)-1])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}

func run(command string) (int, error) {
	path := regexp.MustCompile(`& '([^']+\.ps1)'`).FindStringSubmatch(command)
	if path == nil {
		return 1, fmt.Errorf("the stand-in for PowerShell runs only scripts, not %q", command)
	}
	script, err := os.ReadFile(path[1])
	if err != nil {
		return 1, err
	}

	batch := path[1] + ".bat"
	script = bytes.TrimPrefix(script, []byte("\uFEFF")) // the byte order mark
	if err := os.WriteFile(batch, append([]byte("@echo off\r\n"), script...), 0o600); err != nil {
		return 1, err
	}

	cmd := exec.CommandContext(context.Background(), "cmd.exe", "/c", batch)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	err = cmd.Run()
	if cmd.ProcessState == nil { // it did not start
		return 1, err
	}
	return cmd.ProcessState.ExitCode(), nil
}
