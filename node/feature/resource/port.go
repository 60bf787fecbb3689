package resource

import (
	"context"
	"errors"
)

func ensurePort(context.Context, *step) error { return errors.New("not implemented") }
