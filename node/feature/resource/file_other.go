//go:build !linux

package resource

import (
	"context"
	"errors"
)

func ensureFile(context.Context, *step) error { return errors.ErrUnsupported }
func ensureUser(context.Context, *step) error { return errors.ErrUnsupported }
