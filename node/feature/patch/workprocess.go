package patch

// This file is the entry point of the worker process that scans or patches a host. The agent passes
// its request, an Order, in a file. The worker answers with a report on stdout, a one-line result in
// another file, and its exit code.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"

	"fleet/node/feature/pkgshare"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// These exit codes ask the agent to reboot the host and then run the step again.
const (
	exitRestart        = 194
	exitRestartWindows = 3010
)

// errStopped is reported instead of the signal that stopped the worker.
var errStopped = errors.New("the command was cancelled or timed out")

// Work executes the order in the file at path, and returns the exit code.
func Work(ctx context.Context, path string, stdout, stderr io.Writer) (int, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return 1, err
	}
	var o Order
	if err := json.Unmarshal(b, &o); err != nil {
		return 1, fmt.Errorf("order: %w", err)
	}

	log := stdout
	switch {
	case o.Operation == patchspec.Scan:
		log = io.Discard // errors include the relevant output
	case o.JSON:
		log = stderr
	}
	dir := filepath.Dir(path)
	t := &pkgtool.Tools{Log: log, Root: o.Root, Windows: pkgtool.ThisWindows(), MacOS: runtime.GOOS == "darwin"}
	agent := agentLink{peers: pkgshare.Dial(filepath.Join(dir, socketFile))}
	if o.Timeout != 0 { // an older agent does not relay permit requests
		agent.permitted = newPermitRequester(dir)
	}

	// working ends when ctx does, but with errStopped as its cause.
	working, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	unregister := context.AfterFunc(ctx, func() { stop(errStopped) })
	defer unregister()

	r, restart := work(working, t, agent, o)
	if restart && t.Windows != nil {
		return exitRestartWindows, nil
	}
	if restart {
		return exitRestart, nil
	}

	switch {
	case o.RebootOnly:
		writeRebootResult(stdout, r)
	case o.JSON:
		if err := json.NewEncoder(stdout).Encode(r); err != nil {
			return 1, err
		}
	default:
		r.Write(stdout)
	}
	return writeReason(dir, &o, r)
}

// writeReason leaves the one-line result in dir for the agent, and returns the worker's exit code.
func writeReason(dir string, o *Order, r *patchspec.Report) (code int, err error) {
	why := r.Problem()
	if why != "" {
		code = 1
	} else if o.Operation == patchspec.Install && !o.RebootOnly {
		why = r.Remark(len(o.Undo) > 0).String()
	}

	reason := filepath.Join(dir, reasonFile)
	if why == "" || o.Operation == patchspec.Finish {
		return code, rmtree.All(reason) // an earlier step may have left one
	}
	return code, os.WriteFile(reason, []byte(why), 0o600)
}
