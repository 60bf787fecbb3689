package resource

import (
	"context"
	"errors"
)

func ensureService(context.Context, *step) error { return errors.New("not implemented") }
