package files

// A transaction writes a group of files and reloads their service. It rolls the files back if one of
// the checks here fails. They run in this order:
//
//  1. systemd examines the unit files that have changed (loadUnitFiles).
//  2. The shell commands in the steps' input verify run, with the new files in place.
//  3. The programs that a changed unit starts must exist (checkPrograms).
//  4. After the reload, the commands in the input health run (checkHealth).
//
// Their output can quote a file, so tx.mask removes secrets from it before it is shown.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/services"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/sleep"
)

const healthTimeout = 30 * time.Second // of one attempt

// checkHealth retries the health commands for a while, because the service may still be starting.
func (tx *transaction) checkHealth(ctx context.Context) error {
	began := time.Now()
	for {
		limited, cancel := context.WithTimeout(ctx, healthTimeout)
		err := tx.runChecks(limited, "health", func(f *fileStep) string { return f.health })
		cancel()

		if err == nil || time.Since(began) >= tx.actions.Waits.Health {
			return err
		}
		if !sleep.For(ctx, 2*time.Second) {
			return err
		}
	}
}

// runChecks runs each distinct command that the steps have in an input.
func (tx *transaction) runChecks(ctx context.Context, input string, commandOf func(*fileStep) string) error {
	done := map[string]bool{}
	for _, s := range tx.steps {
		command := commandOf(s)
		if command == "" || done[command] {
			continue
		}
		done[command] = true

		stdout, err := s.step.Read(ctx, "sh", "-ec", command)
		if e, ok := errors.AsType[*converge.ExitError](err); ok {
			return s.reportFailedCheck(ctx, input, e.Code, stdout+e.Stderr)
		} else if err != nil {
			return fmt.Errorf("the %s command did not finish: %w", input, err)
		}
	}
	return nil
}

var (
	complaint = lazyregexp.New(`(?i)error|emerg|fatal|fail|invalid|unknown|unexpected|\bbad\b|cannot|missing`)
	word      = lazyregexp.New(`[\pL\pN]{4,}`)
)

// reportFailedCheck prints the output of a check that failed, and returns an error with its most
// informative line.
func (s *fileStep) reportFailedCheck(ctx context.Context, input string, code int, output string) error {
	output = s.tx.mask(ctx, strings.TrimSpace(output))
	if output != "" {
		fmt.Fprintln(s.step.Stderr, output)
	}

	return &converge.ExitError{Program: "the " + input + " command", Code: code, Stderr: mostInformativeLine(output)}
}

// mostInformativeLine returns the first line that sounds like an error, or else the last line with a
// word. That skips lines with only punctuation, such as a "^" below a syntax error.
func mostInformativeLine(output string) string {
	best := output
	for line := range strings.Lines(output) {
		if word.MatchString(line) {
			best = line
		}
		if complaint.MatchString(line) {
			break
		}
	}
	return best
}

var (
	daemonReload = []string{"systemctl", "daemon-reload"}

	// unitDir matches a path in a directory of systemd's units. It captures the next name in the
	// path, which is a unit or its drop-in directory.
	unitDir = lazyregexp.New(`^/(?:etc|run|lib|usr/lib|usr/local/lib)/systemd/system(?:/([^/]+)|$)`)

	// ignoredSetting matches systemd's messages about a line that has no effect.
	ignoredSetting = lazyregexp.New(`(?i)failed to|invalid|unknown|missing|outside of section|not absolute`)
	unknownKey     = lazyregexp.New(`Unknown (?:key|key name|lvalue) '(\w+)'`)

	// startProgram captures the absolute path of the program in ExecStart, ExecStartPre or
	// ExecStartPost. It omits commands with the prefix "-", which are allowed to fail.
	startProgram = lazyregexp.New(`(?m)^\s*ExecStart\w*\s*=\s*[+!@:]*(/[\w./+-]+)(?:\s|$)`)
)

// isUnitPath reports whether a running systemd reads units from a path.
func (tx *transaction) isUnitPath(file string) bool {
	return unitDir.MatchString(file) && tx.actions.Services.SystemdRuns()
}

// loadUnitFiles checks changed units and drop-ins, and makes systemd read them. It does not ask systemd
// whether that is needed, because the property NeedDaemonReload misses a new drop-in directory.
func (tx *transaction) loadUnitFiles(ctx context.Context) error {
	if !slices.ContainsFunc(tx.changed, tx.isUnitPath) {
		return nil
	}
	for _, file := range tx.changed {
		if err := tx.checkUnitFile(ctx, file); err != nil {
			return err
		}
	}
	return tx.actions.Host.RunDetached(ctx, daemonReload)
}

// checkUnitFile rejects a drop-in with a setting that systemd would ignore. For a whole unit,
// such settings are only printed, because vendors write one unit for many versions of systemd.
func (tx *transaction) checkUnitFile(ctx context.Context, file string) error {
	s := tx.steps[0] // any step can run the commands and print their output
	unit, dropIn, ok := unitOfPath(file)
	if !ok || s.step.Host.LookPath("systemd-analyze") == "" {
		return nil
	}
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() {
		return nil //nolint:nilerr // the file was removed
	}

	if dropIn && path.Ext(file) != ".conf" {
		fmt.Fprintf(s.step.Stderr, "%s: systemd ignores this file, because its name does not end in .conf\n", file)
	}

	// The exit code also reflects other units, so only the messages count.
	output, _ := s.step.Read(ctx, "sh", "-c", `systemd-analyze verify --man=no -- "$1" 2>&1`, "sh", unit)
	for line := range strings.Lines(output) {
		message, own := strings.CutPrefix(line, file+":")
		if !own {
			continue
		}
		if dropIn && ignoredSetting.MatchString(message) && !isNewerKey(ctx, s, message) {
			return errors.New(tx.mask(ctx, strings.TrimSpace(line)))
		}
		fmt.Fprintln(s.step.Stderr, tx.mask(ctx, strings.TrimSuffix(line, "\n")))
	}
	return nil
}

// unitOfPath returns the unit that a file in one of systemd's directories belongs to. For
// /etc/systemd/system/nginx.service.d/limits.conf, that is nginx.service, and dropIn is true.
func unitOfPath(file string) (unit string, dropIn, ok bool) {
	m := unitDir.FindStringSubmatch(file)
	if m == nil {
		return "", false, false
	}
	unit, dropIn = strings.CutSuffix(m[1], ".d")
	return unit, dropIn, true
}

// isNewerKey reports whether a message is about a key that a later systemd may know, rather
// than a known one that is misspelled or in the wrong section.
func isNewerKey(ctx context.Context, s *fileStep, message string) bool {
	m := unknownKey.FindStringSubmatch(message)
	if m == nil {
		return false
	}

	known, err := s.step.Read(ctx, "sh", "-c", "PATH=/usr/lib/systemd:/lib/systemd; systemd --dump-configuration-items")
	if err != nil {
		return false
	}

	// The output has a line such as "ExecStart=PATH [ARGUMENT [...]]" for each key that this systemd knows.
	const maxTypos = 2
	unknown := strings.ToLower(m[1])
	for line := range strings.SplitSeq(strings.ToLower(known), "\n") {
		key, _, _ := strings.Cut(line, "=")
		if typos := fleet.Slips(key, unknown); typos <= maxTypos {
			return false
		}
	}
	return true
}

// checkPrograms fails if a changed unit file of s's service names a missing program, so that a
// restart does not stop the service. systemd-analyze checks only the first command of each list.
func (tx *transaction) checkPrograms(ctx context.Context, s *fileStep) error {
	for _, file := range tx.changed {
		if unit, _, ok := unitOfPath(file); !ok || unit != s.service.unit {
			continue
		}

		program := missingProgram(file)
		if program == "" {
			continue
		}

		mounts, err := services.Systemd(s.step).Show(ctx, "RootDirectory,RootImage,BindPaths,BindReadOnlyPaths", s.service.unit)
		if err != nil {
			return err
		}
		for _, value := range mounts {
			if value != "" { // the service has its own view of the file system, where the program may exist
				return nil
			}
		}
		return fmt.Errorf("%s: %s is missing or not executable", file, program)
	}
	return nil
}

// missingProgram returns the first program that a unit file starts and that cannot be executed, or "".
func missingProgram(unitFile string) string {
	text, _ := os.ReadFile(unitFile) // it may be a directory, or removed
	for _, match := range startProgram.FindAllStringSubmatch(string(text), -1) {
		program := match[1]
		if info, err := os.Stat(program); err != nil || info.Mode()&0o111 == 0 {
			return program
		}
	}
	return ""
}

// journalCause returns the first message since a time in which the service names a changed file.
func (tx *transaction) journalCause(ctx context.Context, s *fileStep, since time.Time) string {
	// If the journal cannot be read, the caller reports its own error.
	output, _ := s.step.Read(ctx, "journalctl", "--quiet", "--output=cat", "--lines=50",
		fmt.Sprint("--since=@", since.Unix()), "--unit", s.service.unit)
	for line := range strings.Lines(output) {
		isNamed := func(file string) bool { return strings.Contains(line, path.Base(file)) }
		if complaint.MatchString(line) && slices.ContainsFunc(tx.changed, isNamed) {
			return tx.mask(ctx, strings.TrimSpace(line))
		}
	}
	return ""
}
