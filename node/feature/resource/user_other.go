//go:build !linux

package resource

import (
	"context"
	"errors"
)

func ensureUser(context.Context, *step) error   { return errors.ErrUnsupported }
func ensureGroup(context.Context, *step) error  { return errors.ErrUnsupported }
func ensureSysctl(context.Context, *step) error { return errors.ErrUnsupported }
