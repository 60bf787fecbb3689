package remoterun

// This file finds out where stdout goes, which decides how a host's output is written there.

import (
	"io"
	"io/fs"
	"os"
	"runtime"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
)

// A Destination is the kind of file behind stdout.
type Destination int

const (
	toTerminal Destination = iota
	toLog                  // it is also stderr, as under cron, so it has fleet's own messages too
	toFile                 // a regular file that gets nothing else
	toPipe                 // anything else
)

// DestinationOf returns where stdout goes.
func DestinationOf(env *cmdenv.Env) Destination {
	if env.OutTTY {
		return toTerminal
	}
	stdout := fileInfo(env.Out)
	if stdout == nil {
		return toPipe
	}

	// On Windows, os.SameFile cannot tell pipes, consoles and the null device apart.
	regular := stdout.Mode().IsRegular()
	identifiable := regular || runtime.GOOS != "windows"
	switch {
	case identifiable && os.SameFile(stdout, fileInfo(env.Err)):
		return toLog
	case regular:
		return toFile
	}
	return toPipe
}

// checkQuiet refuses --quiet if it would leave an empty file in place of one host's output.
func checkQuiet(env *cmdenv.Env, c *cli.Context, hosts int) error {
	dropsOutput := cmdenv.Opt.Quiet.Get(c) && cmdenv.Opt.Output.Get(c) == cmdenv.FormTable
	if !dropsOutput || hosts != 1 || DestinationOf(env) != toFile || isAppendedTo(fileOf(env.Out)) {
		return nil
	}
	return cmdenv.Usagef("--quiet would discard the output that is redirected to a file").
		WithHint("to save it, remove --quiet; to log only failures, redirect with >> FILE 2>&1")
}

func discardsOutput(env *cmdenv.Env) bool {
	stdout := fileInfo(env.Out)

	// The mode is checked first, because of os.SameFile on Windows.
	if stdout == nil || stdout.Mode()&fs.ModeCharDevice == 0 || env.OutTTY {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err == nil && os.SameFile(stdout, null)
}

// fileOf returns the open file behind a stream, or nil.
func fileOf(w io.Writer) *os.File {
	if results, ok := w.(*cmdenv.Results); ok {
		w = results.W
	}
	file, _ := w.(*os.File)
	return file
}

// fileInfo describes the open file behind a stream, or returns nil.
func fileInfo(w io.Writer) fs.FileInfo {
	info, err := fileOf(w).Stat() // fails for nil
	if err != nil {
		return nil
	}
	return info
}
