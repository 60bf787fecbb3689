package runcmd

// This file implements aws:applications, which passes an MSI file to Windows Installer (msiexec).
//
// msiexec is told not to reboot. If its exit code asks for a reboot, the runner performs one and then
// runs the step again. The installation has already succeeded by then, and some packages would ask
// for a reboot every time. So the step leaves a marker file, and its second run only reports success.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/lib/sleep"
)

// Exit codes of msiexec, besides exitRebootWindows.
const (
	msiUnknownProduct  = 1605
	msiAlreadyRunning  = 1618
	msiRebootInitiated = 1641
)

// Windows Installer runs one installation at a time, and rejects others instead of queuing them.
const (
	msiBusyLimit = 5 * time.Minute
	msiBusyDelay = 10 * time.Second
)

// maxMSILog is how much of the installer's error log is shown, in bytes.
const maxMSILog = 64 << 10

const msiUninstall = "Uninstall"

// msiOptions has the option of msiexec for each value of the input action, as in SSM.
var msiOptions = map[string]string{"Install": "/i", "Repair": "/fa", msiUninstall: "/x"}

// msiInputs are the inputs of a step.
type msiInputs struct {
	source     installSource
	action     string
	parameters string // the end of msiexec's command line
}

func parseMSIInputs(s *document.Step) (in msiInputs, err error) {
	in.source, err = parseInstallSource(s, "action", "parameters")
	if err != nil {
		return in, err
	}

	in.action, _ = s.Inputs["action"].(string) // a non-string becomes "", which is rejected below
	if msiOptions[in.action] == "" {
		return in, errors.New("action must be Install, Repair or Uninstall")
	}

	in.parameters, err = textInput(s, "parameters")
	return in, err
}

// msiInstaller is the plugin of document.ActionApplications.
type msiInstaller struct{}

// Run installs, repairs or uninstalls the step's MSI file.
func (msiInstaller) Run(ctx context.Context, t *Task) Outcome {
	in, err := parseMSIInputs(t.Step)
	if err != nil {
		return failed("%v", err)
	}

	rebootMarker := fmt.Sprintf("msi-%d.reboot", t.Number)
	if _, err := t.Dir.Stat(rebootMarker); err == nil {
		fmt.Fprintln(t.Stdout, "The host has rebooted")
		return Outcome{State: fleet.Success}
	}

	path, failure := in.source.obtain(ctx, t)
	if failure != nil {
		return *failure
	}
	name := filepath.Base(path)
	logPath := filepath.Join(t.DirPath, fmt.Sprintf("msi-%d.log", t.Number))

	o := in.runMsiexec(ctx, t, path, logPath)
	switch {
	case o.State == fleet.Success:
		fmt.Fprintf(t.Stdout, "%s of %s succeeded\n", in.action, name)
		return o
	case o.State != fleet.Failed || o.Code == noExitCode: // msiexec was stopped, or did not start
		return o
	case o.Code == msiUnknownProduct && in.action == msiUninstall:
		fmt.Fprintf(t.Stdout, "%s is not installed\n", name)
		return Outcome{State: fleet.Success}
	case o.Code == msiRebootInitiated:
		// A package can force a reboot halfway. Leave no marker, so that msiexec runs again and finishes.
		return Outcome{State: fleet.Failed, Code: exitRebootWindows}
	case o.Code == exitRebootWindows:
		fmt.Fprintf(t.Stdout, "%s of %s succeeded, and needs a reboot\n", in.action, name)
		_ = t.Dir.WriteFile(rebootMarker, nil, 0o600) //nolint:errcheck // without it, msiexec runs again, as in SSM
		return Outcome{State: fleet.Failed, Code: exitRebootWindows}
	}

	// The exit codes are system error codes, for which Windows has descriptions.
	o.Reason += "; " + syscall.Errno(uint32(o.Code)).Error()
	if text, err := readMSILog(logPath); err == nil { // there is no log after an early failure
		fmt.Fprint(t.Stderr, text)
	}
	return o
}

// runMsiexec runs msiexec on the file at path, and repeats that while another installation is running.
func (in msiInputs) runMsiexec(ctx context.Context, t *Task, path, logPath string) Outcome {
	program := filepath.Join(os.Getenv("SystemRoot"), "System32", "msiexec.exe")
	spec := t.processSpec([]string{program}, nil, in.source.timeout)
	spec.Dir = filepath.Dir(program)

	// msiexec needs PROPERTY="a b" exactly so, which the usual quoting of arguments would change.
	// The paths cannot contain quotes. /lew logs only errors and warnings, not the properties' values.
	const line = `"%s" %s "%s" /quiet /norestart /lew "%s" %s`
	spec.CommandLine = fmt.Sprintf(line, program, msiOptions[in.action], path, logPath, in.parameters)

	giveUp := time.Now().Add(min(msiBusyLimit, in.source.timeout))
	for {
		o := t.runProcess(ctx, spec)
		if o.Code != msiAlreadyRunning || time.Now().After(giveUp) {
			return o
		}

		fmt.Fprintln(t.Stderr, "waiting for another installation to finish")
		if !sleep.For(ctx, msiBusyDelay) {
			return StoppedOutcome(ctx, noExitCode)
		}
	}
}

// readMSILog returns the beginning of a log, which can be in UTF-16.
func readMSILog(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close() //nolint:errcheck // only read from

	text, err := bounded.Excerpt(savedtext.NewReader(f), maxMSILog)
	return string(text), err
}
