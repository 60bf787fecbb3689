//go:build !linux

package sysctl

import (
	"context"
	"errors"

	"fleet/node/feature/resource/converge"
)

// Ensure is supported only on Linux.
func (*Action) Ensure(context.Context, *converge.Step) error { return errors.ErrUnsupported }
