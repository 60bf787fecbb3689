package inventory

// This file runs the system programs whose output collectors parse, with a fixed environment and with
// limits on time and output.

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"time"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/process"
)

// maxPrinted bounds what a program may print.
const maxPrinted = 16 << 20

// run runs a system program and returns its stdout.
func run(ctx context.Context, args []string) ([]byte, error) {
	spec := process.Spec{
		Args:    args,
		Env:     []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C", "HOME=/"},
		Timeout: time.Minute,
	}
	out, stderr, exit, err := process.Output(ctx, spec, process.Capture{Stdout: maxPrinted, Stderr: 1 << 10})

	name := filepath.Base(args[0])
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", name, err)
	case bytes.Contains(stderr.Bytes, []byte("unknown tag")):
		return nil, errUnknownTag
	case bytes.Contains(stderr.Bytes, []byte("error:")): // rpm exits 0 after reading part of a damaged database
		return nil, fmt.Errorf("%s: %s", name, inventoryspec.Sanitize(stderr.Bytes))
	case out.Truncated:
		return nil, fmt.Errorf("%s: stdout exceeds %d bytes", name, out.Limit)
	case stderr.Truncated:
		return nil, fmt.Errorf("%s: stderr exceeds %d bytes", name, stderr.Limit)
	case exit.Code != 0:
		return nil, fmt.Errorf("%s: exit code %d: %s", name, exit.Code, inventoryspec.Sanitize(stderr.Bytes))
	}
	return out.Bytes, nil
}
