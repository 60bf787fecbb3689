//go:build !linux

package accounts

import (
	"context"
	"errors"

	"fleet/node/feature/resource/converge"
)

// EnsureUser is supported only on Linux.
func (Database) EnsureUser(context.Context, *converge.Step) error { return errors.ErrUnsupported }

// EnsureGroup is supported only on Linux.
func (Database) EnsureGroup(context.Context, *converge.Step) error { return errors.ErrUnsupported }
