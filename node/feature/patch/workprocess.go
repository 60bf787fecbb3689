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
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/wire"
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
	if o.Timeout != 0 { // only a command has a timeout, and the agent relays permit requests only for a command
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
	var remark *fleet.PatchRemark
	why := r.Problem()
	if why != "" {
		code = 1
	} else if o.Operation == patchspec.Install && !o.RebootOnly {
		remark = new(r.Remark(len(o.Undo) > 0))
		why = remark.String()
	}

	reason := filepath.Join(dir, reasonFile)
	if why == "" || o.Operation == patchspec.Finish {
		return code, rmtree.All(reason) // an earlier step may have left one
	}
	if err := os.WriteFile(filepath.Join(dir, remarkFile), wire.MustMarshal(&workerRemark{remark}), 0o600); err != nil {
		return code, err
	}
	return code, os.WriteFile(reason, []byte(why), 0o600)
}

// workerRemark is the content of remarkFile, which belongs to the text in reasonFile.
type workerRemark struct {
	Remark *fleet.PatchRemark `msgpack:"r,omitempty"`
}

// readRemark returns the remark that a worker has left in dir. It is nil for a worker of an older
// release, whose reason then has to be parsed.
func readRemark(dir *os.Root) *fleet.PatchRemark {
	var saved workerRemark
	b, err := dir.ReadFile(remarkFile)
	if err != nil || wire.Unmarshal(b, &saved) != nil {
		return nil
	}
	return saved.Remark
}
